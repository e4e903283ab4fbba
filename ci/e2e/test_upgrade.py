"""Follows docs/operating/upgrading.md with the previous release and the current one, while clients write.

ci/server/previous-release.sh builds the previous release. Needs kazoo.
"""

import shutil
import subprocess
import urllib.error
import urllib.request

import pytest

from .ensemble import ADMIN, GAMEKEEPER
from .maintenance import SETTINGS, SUPER, Writer, install

pytestmark = pytest.mark.weekly


def raise_level(ensemble, level):
    """Returns the status of the leader's response."""
    port = ADMIN + ensemble.leader_last()[-1].id
    url = f"http://127.0.0.1:{port}/commands/raise_feature_level?level={level}"
    request = urllib.request.Request(url, method="POST", headers={"Authorization": f"digest {SUPER}"})
    try:
        return urllib.request.urlopen(request).status
    except urllib.error.HTTPError as error:
        return error.code


def data_files(server):
    patterns = ["log.*", "snap.*", "epoch.*", "mark"]
    return {file: file.read_bytes() for pattern in patterns for file in (server.data / "gamekeeper").glob(pattern)}


def assert_locked_out(server, previous):
    """The previous release neither starts on this server's data nor joins with an empty disk."""
    server.stop()
    before = data_files(server)
    ended = subprocess.run([previous, server.config], capture_output=True, text=True, timeout=60)
    assert ended.returncode != 0 and "is at feature level" in ended.stderr, ended.stderr
    assert data_files(server) == before
    shutil.rmtree(server.data / "gamekeeper")
    server.binary = previous
    server.start().wait_until_logged("cannot join it")
    assert server.get("/readyz") is None


def test_upgrade_and_rollback_lose_no_write_and_no_session(ensemble):
    previous = GAMEKEEPER.with_name("gamekeeper-previous")
    versions = [subprocess.check_output([release, "--version"]) for release in (previous, GAMEKEEPER)]
    assert versions[0] != versions[1]
    for server in ensemble.create(3, 1, SETTINGS):
        server.binary = previous
    ensemble.start()
    observer = ensemble.servers[-1]
    old_level = observer.metric("feature_level_max")
    for server in ensemble.servers:
        server.configure(ensemble.initial_members, [*SETTINGS, "snapCount=200"])
    with Writer() as writer:
        writer.client.create("/ephemeral", ephemeral=True)
        session = writer.client.client_id
        install(GAMEKEEPER, ensemble.leader_last())
        install(previous, ensemble.leader_last()[::-1])
        install(GAMEKEEPER, ensemble.leader_last(observer))
        level = int(ensemble.servers[0].metric("feature_level_max"))
        if level > old_level:
            assert raise_level(ensemble, level) == 409, "the observer has the previous release"
        install(GAMEKEEPER, [observer])
        assert raise_level(ensemble, level) == 200
        if level > old_level:
            follower = ensemble.leader_last(observer)[0]
            assert_locked_out(follower, previous)
            install(GAMEKEEPER, [follower])
        assert [server.metric("feature_level") for server in ensemble.servers] == [level] * 4
        assert writer.client.retry(writer.client.exists, "/ephemeral").ephemeralOwner == session[0]
        assert writer.client.client_id == session
        pause, lost = writer.end()
        print(f"writes acknowledged: {len(writer.written)}, lost: {lost}, longest pause: {pause:.2f} s")
        assert writer.written and lost == 0

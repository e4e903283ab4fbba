"""A backup has every transaction that its server had applied, or fails."""

import concurrent.futures
import pathlib
import subprocess
import tempfile
import threading
import urllib.error
import urllib.request

import pytest

from . import wire
from .ensemble import ADMIN, member, wait_until
from .slow_fsync import SlowFsync
from .wire import Session

# The long ticks keep a follower with a stalled disk in service.
SETTINGS = ["DigestAuthenticationProvider.superDigest=super:xQJmxLMiHGwaqBvst5y6rkB6HQs=", "syncLimit=100"]


class OutdatedError(Exception):
    pass


def export(server, *options):
    to = pathlib.Path(tempfile.mkdtemp(dir=server.directory))
    command = [server.binary, "export", server.config, "--to", to, *options]
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode:
        assert "--allow-outdated" in done.stderr and not list(to.iterdir())
        raise OutdatedError(done.stderr)
    return next(to.glob("version-2/snapshot.*")).read_bytes()


def download(server):
    url = f"http://127.0.0.1:{ADMIN + server.id}/commands/snapshot"
    request = urllib.request.Request(url, headers={"Authorization": "digest super:admin"})
    try:
        with urllib.request.urlopen(request, timeout=wire.HANG_GUARD) as response:
            return response.read()
    except urllib.error.HTTPError as error:
        text = error.read().decode()
        assert error.code == 503 and "--allow-outdated" in text
        raise OutdatedError(text) from error


def start_with_slow_follower(ensemble):
    """Returns a client of the leader, a follower, and that follower's disk."""
    follower, _, leader = ensemble.bootstrap(3, settings=SETTINGS)
    fsync = SlowFsync(ensemble.directory)
    follower.stop()
    follower.start(fsync.prefix).wait_until_ready()
    return Session(leader), follower, fsync


def create(client, path, server):
    """Creates a znode, and waits until `server` has applied it."""
    before = int(server.query("srvr", "Node count:"))
    client.call(wire.creates([path]))
    wait_until(lambda: int(server.query("srvr", "Node count:")) > before, f"{path} to be applied")


@pytest.mark.parametrize("back_up", [export, download])
def test_a_stalled_log_gives_no_backup(ensemble, back_up):
    client, follower, fsync = start_with_slow_follower(ensemble)
    create(client, "/old", follower)
    assert b"/old" in back_up(follower)
    fsync.delay(600)
    create(client, "/in-the-stalled-fsync", follower)
    logs = list(follower.data.glob("gamekeeper/log.*"))
    wait_until(lambda: any(b"/in-the-stalled-fsync" in log.read_bytes() for log in logs), "the stall")
    create(client, "/recent", follower)
    fsync.delay(0)  # The log stays stalled, but the server can sync its temporary copy.
    with pytest.raises(OutdatedError, match="has not logged"):
        back_up(follower)
    assert b"/old" in export(follower, "--allow-outdated")


@pytest.mark.parametrize("back_up", [export, download])
def test_a_busy_server_with_a_slow_disk_gives_a_current_backup(ensemble, back_up):
    client, follower, fsync = start_with_slow_follower(ensemble)
    writer, is_done = Session(ensemble.leader_last()[-1]), threading.Event()
    fsync.delay(0.3)

    def write():
        while not is_done.wait(0.005):
            writer.call(wire.set_data("/"))

    with concurrent.futures.ThreadPoolExecutor() as pool:
        writes = pool.submit(write)
        try:
            for path in "/first", "/second", "/third":
                create(client, path, follower)
                assert path.encode() in back_up(follower)
        finally:
            is_done.set()
        writes.result()


def test_another_server_at_the_port_does_not_answer_for_a_stopped_one(ensemble):
    stopped, _, _ = ensemble.bootstrap(3)
    stopped.stop()
    other = ensemble.add(4)
    other.port = stopped.port
    other.configure([member(other.id).split(";")[0]], ["standaloneEnabled=false"])
    other.start().wait_until_serving()
    with pytest.raises(OutdatedError, match=r"is stopped while server \d reports a leader"):
        export(stopped)

"""Tests Curator's recipes while the servers are killed in turn."""

import os
import pathlib
import subprocess
import time

import pytest

PORT = int(os.environ["ZOOKEEPER_PORT_OFFSET"]) + 50
JARS = ["curator-client", "curator-framework", "curator-recipes", "guava", "zookeeper", "slf4j-nop"]
SOURCE = pathlib.Path(__file__).with_name("Recipes.java")
ROUNDS = 150


@pytest.mark.timeout(240)
@pytest.mark.skipif(os.environ["ZOOKEEPER_CLUSTER_SIZE"] != "3", reason="runs in only one suite")
def test_recipes_work_while_servers_are_killed(tmp_path):
    members = "".join(f"server.{n}=127.0.0.1:{PORT + n}:{PORT + n}\n" for n in (1, 2, 3))

    def start(number):
        config = tmp_path / f"{number}.cfg"
        return subprocess.Popen([os.environ["GAMEKEEPER"], config], stderr=subprocess.DEVNULL)

    for number in (1, 2, 3):
        data = tmp_path / str(number)
        data.mkdir()
        (data / "myid").write_text(str(number))
        (tmp_path / f"{number}.cfg").write_text(
            f"dataDir={data}\nclientPort={PORT + 10 + number}\nclientPortAddress=127.0.0.1\n"
            f"tickTime=500\nmaxSessionTimeout=20000\n{members}"
        )
    servers = {number: start(number) for number in (1, 2, 3)}
    jars = ":".join(f"/usr/share/java/{jar}.jar" for jar in JARS)
    hosts = ",".join(f"127.0.0.1:{PORT + 10 + number}" for number in (1, 2, 3))
    # The path is absolute because ci/server/clients.sh shadows `java` with a wrapper that starts Gamekeeper.
    java = ["/usr/bin/java", "-Xmx256m", "-cp", jars, SOURCE, hosts, str(ROUNDS)]
    recipes = subprocess.Popen(java, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    kills = 0
    try:
        time.sleep(2)
        while recipes.poll() is None:
            number = 1 + kills % 3
            servers[number].kill()
            servers[number].wait()
            servers[number] = start(number)
            kills += 1
            time.sleep(2)
    finally:
        recipes.kill()
        for server in servers.values():
            server.kill()
            server.wait()
    output = recipes.stdout.read()
    print(kills, "kills")
    assert kills > 1
    assert recipes.returncode == 0 and output.startswith("counted"), output

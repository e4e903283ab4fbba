"""Tests Curator's recipes while the servers are killed in turn."""

import os
import pathlib
import subprocess
import time

import pytest

from .java import CURATOR_JARS, JAVA, classpath

SOURCE = pathlib.Path(__file__).with_name("Recipes.java")
ROUNDS = 150


@pytest.mark.skipif(os.environ["ZOOKEEPER_CLUSTER_SIZE"] != "3", reason="runs in only one suite")
def test_recipes_work_while_servers_are_killed(ensemble):
    ensemble.bootstrap(3, settings=["tickTime=500", "maxSessionTimeout=20000"])
    java = [JAVA, "-Xmx256m", "-cp", classpath(*CURATOR_JARS), SOURCE, ensemble.connect_string(), str(ROUNDS)]
    recipes = subprocess.Popen(
        java, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )
    kills = 0
    try:
        time.sleep(2)
        while recipes.poll() is None:
            server = ensemble.servers[kills % 3]
            server.kill()
            server.start()
            kills += 1
            time.sleep(2)
    finally:
        recipes.kill()
    output = recipes.stdout.read()
    print(kills, "kills")
    assert kills > 1
    assert recipes.returncode == 0 and output.splitlines()[-1].startswith("counted"), output

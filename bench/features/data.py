"""Replicating, monitoring, copying and walking a large tree."""

import json
import shutil
import time
import urllib.request
from functools import partial

from ensemble import HOST

from .results import PROPORTIONAL
from .tree import create_chain
from .trial import EXTRA_PORT, Deployment, Feature, Passes, Trial

WITH_OBSERVER = Deployment(voters=3, observers=1)


def populate(trial: Trial) -> None:
    """Creates znodes of 100 bytes, in directories of 1,000."""
    client = trial.connect()
    directories = [f"{trial.root}/tree/service-{number}" for number in range(trial.size // 1000)]
    client.create([f"{trial.root}/tree", *directories])
    for directory in directories:
        client.create((f"{directory}/instance-{number}" for number in range(1000)), data=b"x" * 100)


def write_through_observer(trial: Trial) -> Passes:
    def load(seconds: float) -> int:
        output = trial.prepare("zkbench", trial.servers[-1].address, f"--znodes={trial.size}", f"--seconds={seconds}")
        return json.loads(output)["requests"]

    # The first load creates the znodes.
    load(0.1)
    while True:
        with trial.timed(0):
            trial.cost.units += load(0.5)
        yield


def observer_catches_up(trial: Trial) -> Passes:
    """An observer starts with an empty disk. ZooKeeper is not measured, because a new JVM is not warmed up."""
    populate(trial)
    observer = trial.servers[-1]
    while True:
        observer.kill()
        for entry in (observer.home / "data").iterdir():
            if entry.is_dir():
                shutil.rmtree(entry)
        observer.start()
        with trial.timed(trial.size):
            while not (status := observer.query_status()) or status.znodes < trial.size:
                observer.check_running()
                time.sleep(0.05)
        yield


def metrics(trial: Trial) -> Passes:
    populate(trial)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    while True:
        with trial.timed(20):
            for _ in range(20):
                with opener.open(f"http://{HOST}:{trial.servers[0].port + EXTRA_PORT}/metrics") as response:
                    response.read()
        yield


def operator_command(command: str, trial: Trial) -> Passes:
    populate(trial)
    (trial.directory / "zoo.cfg").write_text(f"dataDir={trial.directory}/imported\nclientPort=2181\n")
    arguments: dict[str, list[object]] = {
        "export": [trial.servers[0].home / "zoo.cfg", "--to", "exported"],
        "import": ["zoo.cfg", "--from", "exported"],
        "check": ["zoo.cfg"],
    }
    if command != "export":
        trial.prepare("gamekeeper", "export", *arguments["export"])
        trial.prepare("gamekeeper", "import", *arguments["import"])
        arguments["dump"] = [next(trial.directory.glob("imported/*/snap.*"))]
    while True:
        if command in ("export", "import"):
            shutil.rmtree(trial.directory / f"{command}ed", ignore_errors=True)
        trial.run_tool(trial.size, "gamekeeper", command, *arguments[command])
        yield


def run_shell(trial: Trial, *words: str) -> None:
    """Counts the server's CPU time too."""
    with trial.timed(0):
        trial.run_tool(trial.size, "zkcli", "-server", trial.servers[0].address, *words)


def list_tree(trial: Trial) -> Passes:
    populate(trial)
    while True:
        run_shell(trial, "ls", "-R", trial.root)
        yield


def delete_tree(trial: Trial) -> Passes:
    while True:
        populate(trial)
        run_shell(trial, "deleteall", f"{trial.root}/tree")
        yield


def delete_chain(trial: Trial) -> Passes:
    client = trial.connect()
    while True:
        create_chain(client, trial.root, trial.size)
        run_shell(trial, "deleteall", f"{trial.root}/d")
        yield


with_server = partial(Feature, is_server=False, has_rival=False)
FEATURES = [
    Feature("Write through an observer, all servers", write_through_observer, 5000, "znodes", "write", WITH_OBSERVER),
    Feature(
        "An observer catches up, all servers",
        observer_catches_up,
        50_000,
        "znodes",
        "znode",
        WITH_OBSERVER,
        has_rival=False,
    ),
    Feature("`/metrics`", metrics, 100_000, "znodes", "request", Deployment(has_admin_server=True), has_rival=False),
    *(
        with_server(f"`gamekeeper {command}`", partial(operator_command, command), 100_000, "znodes", "znode")
        for command in ["export", "import", "dump", "check"]
    ),
    with_server("`zkcli ls -R`, with the server", list_tree, 10_000, "znodes", "znode"),
    with_server("`zkcli deleteall`, with the server", delete_tree, 10_000, "znodes", "znode"),
    with_server("`zkcli deleteall` of a chain", delete_chain, 100, "levels", "znode", growth=PROPORTIONAL),
]

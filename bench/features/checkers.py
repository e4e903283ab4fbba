"""Checking histories with `zkcheck` and `histcheck`."""

import subprocess
import time
from collections.abc import Callable
from functools import partial

from ensemble import BenchError

from . import histories
from .histories import Counter, Lists, Log, Mutex, Object, Queue, Register, Set, Strings
from .results import PROPORTIONAL
from .simulator import record_run
from .trial import Deployment, Feature, Passes, Trial, tool_feature

CLIENTS = 5
OPERATIONS = 2000
TIMEOUT_SHARE = 0.02
# The name of each kind of history, its model, and the object that generates it.
OBJECTS: dict[str, tuple[str, Callable[[], Object]]] = {
    "register": ("register", Register),
    "kv": ("kv", Strings),
    "mutex": ("mutex", Mutex),
    "counter": ("counter", Counter),
    "increments": ("counter", partial(Counter, "increment")),
    "set": ("set", Set),
    "add-only set": ("set", partial(Set, 0)),
    "drained queue": ("queue", Queue),
    "log": ("log", Log),
    "list-append": ("list-append", Lists),
}


def check_zookeeper_history(trial: Trial, name: str) -> Passes:
    with open(trial.directory / name) as history:
        lines = sum(1 for _ in history)
    while True:
        trial.run_tool(lines, "zkcheck", name)
        yield


def check_simulation(trial: Trial) -> Passes:
    record_run(trial)
    yield from check_zookeeper_history(trial, "run/history.jsonl")


def check_outage(trial: Trial) -> Passes:
    """Two of three servers are killed twice during the recording."""
    hosts = ",".join(server.address for server in trial.servers)
    options = [f"--hosts={hosts}", "--seconds=8", f"--clients={trial.size}", "--out=recording.jsonl"]
    command = [str(trial.binaries / "zkcli"), "record", *options]
    with subprocess.Popen(command, cwd=trial.directory, stdout=subprocess.DEVNULL) as recorder:
        for victims in [trial.servers[:2], trial.servers[1:]]:
            time.sleep(2.5)
            for server in victims:
                server.kill()
            for server in victims:
                server.start()
    if recorder.returncode:
        raise BenchError("zkcli record has failed; see its error above")
    yield from check_zookeeper_history(trial, "recording.jsonl")


def check_history(trial: Trial, kind: str, events: list[histories.Event], *options: str, code: int = 0) -> Passes:
    model, _ = OBJECTS[kind]
    histories.write(trial.directory / "history.jsonl", events)
    isolation = ["--isolation=strict-serializable"] if model == "list-append" else []
    while True:
        arguments = ["--model", model, *isolation, *options, "history.jsonl"]
        trial.run_tool(len(events) // 2, "histcheck", *arguments, codes=(code,))
        yield


def generate(kind: str, operations: int, clients: int = CLIENTS, timeout_share: float = 0) -> list[histories.Event]:
    _, make_object = OBJECTS[kind]
    return list(histories.generate(make_object(), operations, clients, timeout_share))


def by_operations(kind: str, timeout_share: float, trial: Trial) -> Passes:
    yield from check_history(trial, kind, generate(kind, trial.size, timeout_share=timeout_share))


def by_clients(kind: str, trial: Trial) -> Passes:
    yield from check_history(trial, kind, generate(kind, OPERATIONS, clients=trial.size))


def explain(kind: str, wrong: object, trial: Trial) -> Passes:
    """The last read returns a wrong value."""
    events = generate(kind, trial.size)
    next(event for event in reversed(events) if event["type"] == "ok" and event["f"] in ("read", "get"))["value"] = (
        wrong
    )
    yield from check_history(trial, kind, events, "--explain", code=1)


by_size = partial(tool_feature, size=OPERATIONS, size_unit="operations", unit="operation")
FEATURES = [
    tool_feature("`zkcheck`, history of `sim`", check_simulation, 60, "s", "line"),
    Feature(
        "`zkcheck`, recording with kills",
        check_outage,
        3,
        "clients",
        "line",
        Deployment(voters=3),
        is_server=False,
        has_rival=False,
        growth=PROPORTIONAL,
    ),
    *(by_size(f"`histcheck`, {kind}", partial(by_operations, kind, 0)) for kind in OBJECTS),
    *(
        by_size(f"`histcheck`, {kind}, 2% timeouts", partial(by_operations, kind, TIMEOUT_SHARE))
        for kind in ["register", "kv", "counter", "increments", "set", "drained queue"]
    ),
    *(
        tool_feature(
            f"`histcheck`, {kind}, by clients", partial(by_clients, kind), CLIENTS, "clients", "operation", PROPORTIONAL
        )
        for kind in ["register", "kv", "counter"]
    ),
    *(
        by_size(f"`histcheck --explain`, {kind}", partial(explain, kind, wrong))
        for kind, wrong in {"register": 0, "kv": "0 ", "counter": 1}.items()
    ),
]

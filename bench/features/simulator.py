"""Running simulations, and reading their scenarios and results."""

import json
import shutil
from functools import partial

from compare import ROOT

from .trial import Passes, Trial, tool_feature

WORKLOADS = ["register", "lock", "sessions", "watches", "multi", "acls", "caches"]
ANY_VERDICT = (0, 1, 3)
VOTERS_MAX = 9


def write_scenario(trial: Trial, workload: str, seconds: int = 30, clients: int = 6, servers: int = 3) -> list[object]:
    """Returns the arguments of `sim`. The seed generates the faults."""
    voters = min(servers, VOTERS_MAX)
    (trial.directory / "scenario.toml").write_text(
        f"cluster = {{ voters = {voters}, observers = {servers - voters} }}\n"
        f"phases = {{ faults_ms = {seconds * 1000} }}\n"
        f'workloads = [{{ kind = "{workload}", clients = {clients} }}]\n'
    )
    return ["--seed", 1, "--scenario", "scenario.toml"]


def simulate(workloads: list[str], dimension: str, trial: Trial) -> Passes:
    while True:
        for workload in workloads:
            arguments = write_scenario(trial, workload, **{dimension: trial.size})
            output = trial.run_tool(0, "sim", *arguments, "--verdict-only", "--json", codes=ANY_VERDICT)
            trial.cost.units += json.loads(output.read_text())["events"]
        yield


def record_run(trial: Trial) -> None:
    trial.prepare("sim", *write_scenario(trial, "mix", seconds=trial.size), "--out", "run", codes=ANY_VERDICT)


def report(trial: Trial) -> Passes:
    record_run(trial)
    while True:
        trial.run_tool(trial.size, "sim", "report", "run", "--out", "report.html", codes=ANY_VERDICT)
        yield


def shrink(trial: Trial) -> Passes:
    scenario = ["--scenario", ROOT / "scenarios/negative/rollback.toml", "--set", f"phases.faults_ms={trial.size}000"]
    while True:
        trial.run_tool(20 * trial.size, "sim", "shrink", "--seed", 2, *scenario, "--runs", 20, "--out", "shrunk.toml")
        yield


def reject_plan(target: str, trial: Trial) -> Passes:
    fault = f'{{ kind = "pause", target = "{target}" }}'
    faults = [f"{{ at_ms = {100 * number}, for_ms = 10, fault = {fault} }}" for number in range(trial.size)]
    text = "cluster = { voters = 3, observers = 0, spares = 0 }\nphases = { faults_ms = 80000000 }\n"
    (trial.directory / "plan.toml").write_text(text + "plan = [\n" + ",\n".join(faults) + "]\n")
    while True:
        trial.run_tool(trial.size, "sim", "--seed", 1, "--scenario", "plan.toml", codes=(2,))
        yield


def write_results(trial: Trial, is_failing: bool) -> None:
    """Writes a sweep whose runs are copies of one real run."""
    (trial.directory / "failover.toml").write_text(
        'cluster = { voters = 3, observers = 0 }\nworkloads = [{ kind = "register" }]\nphases = { faults_ms = 8000 }\n'
        'plan = [{ at_ms = 1000, for_ms = 3000, fault = { kind = "kill", target = "leader" } }]\n'
        f"expect = {{ elections_max = {0 if is_failing else 9} }}\n"
    )
    trial.prepare("sim", "sweep", "--seeds=0..1", "--scenario=failover.toml", "--out=one", codes=(int(is_failing),))
    header, run = map(json.loads, (trial.directory / "one/results.jsonl").read_text().splitlines())
    shutil.rmtree(trial.directory / "one")
    run.pop("dir", None)
    (trial.directory / "sweep").mkdir()
    with open(trial.directory / "sweep/results.jsonl", "w") as file:
        print(json.dumps(header | {"seeds": [0, trial.size]}), file=file)
        for seed in range(trial.size):
            print(json.dumps(run | {"seed": seed}), file=file)


def read_results(arguments: list[str], is_failing: bool, trial: Trial) -> Passes:
    write_results(trial, is_failing)
    while True:
        trial.run_tool(trial.size, "sim", *arguments, codes=(0, 1))
        yield


FEATURES = [
    tool_feature("`sim`, `mix`, by duration", partial(simulate, ["mix"], "seconds"), 60, "s", "event"),
    tool_feature("`sim`, `mix`, by clients", partial(simulate, ["mix"], "clients"), 6, "clients", "event"),
    tool_feature("`sim`, `mix`, by servers", partial(simulate, ["mix"], "servers"), 1, "server", "event"),
    tool_feature("`sim`, seven workloads, by duration", partial(simulate, WORKLOADS, "seconds"), 30, "s", "event"),
    tool_feature("`sim`, seven workloads, by clients", partial(simulate, WORKLOADS, "clients"), 6, "clients", "event"),
    tool_feature("`sim report --out`", report, 60, "s", "second"),
    tool_feature("`sim shrink`", shrink, 24, "s", "run and second"),
    tool_feature("`sim`, a mistake in every fault", partial(reject_plan, "server 4"), 1000, "faults", "fault"),
    tool_feature("`sim`, a plan beyond the limit", partial(reject_plan, "server 1"), 10_001, "faults", "fault"),
    tool_feature("`sim merge`, valid runs", partial(read_results, ["merge", "sweep"], False), 2000, "runs", "run"),
    tool_feature("`sim merge`, failing runs", partial(read_results, ["merge", "sweep"], True), 1000, "runs", "run"),
    tool_feature("`sim diff`", partial(read_results, ["diff", "sweep", "sweep"], False), 2000, "runs", "run"),
]

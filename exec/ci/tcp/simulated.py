"""Runs a round in sim-exec."""

import json
import random
import subprocess
from dataclasses import asdict

import peer

START_TIME = 1_700_000_000
WARMUP_S = 5
# A fault comes between the observations of one step and the calls of the next.
FAULT_LEAD_MS = range(20, 450)


def plan(faults, lead_ms):
    """Yields the entries of the fault plan, as TOML."""
    for step, fault in faults.items():
        target = f'target = "server {fault.machine}"'
        for_ms = 0
        match fault.kind:
            case "heal":
                continue
            case "cut" | "mute":
                [healed] = [at for at, other in faults.items() if other.kind == "heal"]
                for_ms = (healed - step) * peer.STEP_S * 1000
                direction = "both" if fault.kind == "cut" else "out"
                fields = f'kind = "isolate", {target}, direction = "{direction}"'
            case "kill" | "power-cut":
                for_ms = 10
                mode = "crash" if fault.kind == "kill" else "power-cut"
                fields = f'kind = "kill", {target}, mode = "{mode}"'
            case "half-open":
                fields = f'kind = "half-open", {target}, other = "server {3 - fault.machine}"'
        yield f"{{ at_ms = {step * peer.STEP_S * 1000 - lead_ms}, for_ms = {for_ms}, fault = {{ {fields} }} }}"


def run(round_, numbers, timing, directory, sim):
    """Runs the sequences with these `numbers`, and returns the trace, which has the output of both peers."""
    rng = random.Random(f"{round_.seed} {timing}")
    selected = asdict(round_)
    for number, sequence in enumerate(selected["sequences"]):
        if number not in numbers:
            sequence["machines"] = {}
    program = directory / "selected.json"
    program.write_text(json.dumps(selected))
    faults_ms = len(round_.sequences[0].steps) * peer.STEP_S * 1000
    (directory / "system.toml").write_text(f"""\
copy = ["{peer.__file__}", "{program.name}"]
start_time = {START_TIME}
phases = {{ warmup_ms = {WARMUP_S * 1000}, faults_ms = {faults_ms}, recovery_ms = 1000 }}

[[server]]
count = 2
command = ["python3", "-S", "peer.py", "{program.name}", "{{id}}", "{START_TIME + WARMUP_S}"]
""")
    (directory / "scenario.toml").write_text(f"""\
seed = {rng.getrandbits(32)}
timer_slack_us = 0
clock = {{ wall_offset_ms_max = 0, drift_ppm_max = 0 }}
plan = [{", ".join(plan(round_.faults, rng.choice(FAULT_LEAD_MS)))}]
""")
    command = [sim, "--system", "system.toml", "--scenario", "scenario.toml", "--out", "run"]
    result = subprocess.run(command, cwd=directory, capture_output=True, text=True)
    if result.returncode != 0:
        raise SystemExit(f"the run in {directory} is not valid:\n{result.stdout}{result.stderr}")
    return (directory / "run/trace.log").read_text()

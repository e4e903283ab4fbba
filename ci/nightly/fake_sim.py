"""Stands in for `sim` in test_nightly.py. It invents the runs of a sweep, which the real `sim` merges.

Each run takes one CPU second, and is a copy of the one in $TEMPLATE. $OUTCOMES maps a seed with its flags, or the name
of a scenario file, to the fields that differ, or to "crash" or "interrupt". $SHRINK is "crash" or
"interrupt" for a shrink that ends before or after it has saved a scenario. $COMMIT replaces the plan's commit.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

sim = os.environ["SIM"]
options = dict(zip(sys.argv, sys.argv[1:]))
scenario = options.get("--scenario", "")
if scenario and not os.path.exists(scenario):
    sys.exit(2)
if sys.argv[1] == "--scenario":
    sys.exit(1)
if sys.argv[1] != "sweep":
    end = os.environ.get("SHRINK") if sys.argv[1] == "shrink" else None
    if end != "crash":
        Path(options["--out"]).write_text(" ".join(sys.argv[1:]))
    sys.exit(134 if end else 0)
outcomes = json.loads(os.environ["OUTCOMES"])
header, template = json.loads(os.environ["TEMPLATE"])
first, end = (int(seed) if seed else None for seed in options["--seeds"].split(".."))
shard, shards = map(int, options.get("--shard", "0/1").split("/"))
flags = "".join(f" {flag} {options[flag]}" for flag in ("--scenario", "--intensity") if flag in options)
name = os.path.basename(scenario)
header |= {"seeds": [first, end], "shard": [shard, shards], "scenarios": {name: "0"} if name else {}}
commit = os.environ.get("COMMIT") or json.loads(Path("runs/nightly/build/plan.json").read_text())["commit"]
header["revision"] = f"{commit}-modified-0123abcd"
if end is None:
    header["has_reached_limit"] = True
    end = first + shards * int(options["--budget"].removesuffix("s"))

runs = []
for seed in range(first + shard, end, shards):
    outcome = outcomes.get(f"{seed}{flags}", outcomes.get(name, {}))
    if outcome in ("crash", "interrupt"):
        header["has_reached_limit"] = False
        break
    run = {"seed": seed, "cpu_ns": 10**9, "scenario": name or None, "replay": f"sim --seed {seed}{flags}"}
    runs.append(template | run | outcome)

os.makedirs(options["--out"], exist_ok=True)
file = "results.jsonl" if shards == 1 else f"results-{shard}-of-{shards}.jsonl"
with open(os.path.join(options["--out"], file), "w") as results:
    results.writelines(json.dumps(line) + "\n" for line in [header, *runs])
if outcome == "crash":
    sys.exit(134)
summary = json.loads(subprocess.run([sim, "merge", options["--out"], "--json"], stdout=subprocess.PIPE).stdout)
# Unlike `merge`, a sweep does not miss the other shards.
summary["not_run"] = {
    command: left for command, left in summary["not_run"].items() if shards == 1 or f" {shard}/" in command
}
print(json.dumps(summary))

#!/usr/bin/env python3
"""Run the workloads of compare.py on an instrumented server, for profile-guided optimisation."""

import argparse
import contextlib
import sys
import tempfile
from pathlib import Path

from compare import WORKLOADS, run
from ensemble import BenchError, start_ensemble


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("server", help="the gamekeeper binary")
    parser.add_argument("zkbench", help="the zkbench binary")
    parser.add_argument("--seconds", type=float, default=5, help="run each workload for this long (default: 5)")
    parser.add_argument("--port", type=int, default=27200, help="use the 30 ports after this one (default: 27200)")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
        servers = start_ensemble(cleanup, [args.server], Path(directory), 3, args.port)
        addresses = ",".join(server.address for server in servers)
        for name, flags in WORKLOADS.items():
            print(name, run(args.zkbench, addresses, f"--seconds={args.seconds}", *flags.split()))
        # A process writes its profile only when it exits normally.
        for server in servers:
            server.process.terminate()
            if code := server.process.wait():
                sys.exit(f"train.py: the server at {server.address} exited with code {code}")


if __name__ == "__main__":
    try:
        main()
    except BenchError as error:
        sys.exit(f"train.py: {error}")

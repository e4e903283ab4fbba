"""Runs a test in new network, mount and PID namespaces, where it can change the network and mount file systems."""

import os
import pathlib
import subprocess
import sys

from .ensemble import GAMEKEEPER

UNSHARE = ["unshare", "--net", "--mount", "--pid", "--kill-child"]


def run_in_namespaces(module, directory, *arguments):
    """Runs a module of this package in the directory, and returns its exit code. Its other processes end with it."""
    assert subprocess.run([*UNSHARE, "true"]).returncode == 0, "cannot create namespaces: run the test as root"
    env = os.environ | {"PYTHONPATH": str(pathlib.Path(__file__).parents[1]), "GAMEKEEPER": str(GAMEKEEPER)}
    return subprocess.run([*UNSHARE, sys.executable, "-m", module, *arguments], cwd=directory, env=env).returncode

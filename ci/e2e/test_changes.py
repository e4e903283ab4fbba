"""Runs every procedure in the "Maintenance" table of docs/operating/overview.md on local servers while a client
writes continuously.

Prints for each procedure the longest time without an acknowledged write and how many acknowledged writes
were lost. Needs kazoo. A test fails if a pause was longer than a second or a write was lost.
"""

import pathlib
import re
import shutil
import subprocess
import time

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NewConfigNoQuorumError

from .ensemble import GAMEKEEPER, member
from .maintenance import SETTINGS, SUPER, Writer, install, restart

pytestmark = pytest.mark.weekly

PAUSE_MAX = 1.0
TABLE = re.compile(r"^## Maintenance\n.*?\n\| Task \| Procedure \|\n.*?\n(.*?)\n\n", re.DOTALL | re.MULTILINE)


def start_new_server(ensemble, number):
    """Starts an empty server whose zoo.cfg lists the initial members and itself."""
    return ensemble.add(number).configure([*ensemble.initial_members, member(number)], SETTINGS).start()


def reconfig(ensemble, joining=None, leaving=None):
    client = KazooClient(ensemble.connect_string(), auth_data=[("digest", SUPER)])
    client.start(timeout=60)
    while True:
        try:
            client.reconfig(joining=joining, leaving=leaving, new_members=None)
            return client.stop()
        except NewConfigNoQuorumError:
            time.sleep(0.02)


def install_another_version(ensemble):
    install(GAMEKEEPER, ensemble.leader_last())


def replace_a_disk(ensemble):
    leader = ensemble.leader_last()[-1]
    leader.stop()
    shutil.rmtree(leader.data)
    leader.data.mkdir()
    leader.write_myid()
    leader.start().wait_until_ready()


def move_a_server(ensemble):
    moved = ensemble.leader_last()[-1]
    lines = [member(server.id, host="127.0.0.2" if server is moved else "127.0.0.1") for server in ensemble.servers]
    restart([moved], lambda server: server.configure(lines, SETTINGS))
    restart(ensemble.leader_last(moved), lambda server: server.configure(lines, SETTINGS))


def go_from_one_to_three(ensemble):
    first = ensemble.servers[0]
    ensemble.initial_members = [member(1)]
    first.configure(ensemble.initial_members, [*SETTINGS, "standaloneEnabled=false"])
    first.stop()
    first.start().wait_until_ready()
    new = [start_new_server(ensemble, 2), start_new_server(ensemble, 3)]
    reconfig(ensemble, joining=f"{member(2)},{member(3)}")
    for server in new:
        server.wait_until_ready()


def add_a_server(ensemble, kind="participant"):
    number = len(ensemble.servers) + 1
    new = start_new_server(ensemble, number)
    reconfig(ensemble, joining=member(number, kind))
    new.wait_until_ready()


def add_an_observer(ensemble):
    add_a_server(ensemble, "observer")
    reconfig(ensemble, joining=member(1, "observer"))
    ensemble.servers[0].wait_until_ready()


def make_an_observer_a_voter(ensemble):
    observer = ensemble.servers[-1]
    reconfig(ensemble, joining=member(observer.id))
    observer.wait_until_ready()


def remove_a_server(ensemble):
    leader = ensemble.leader_last()[-1]
    reconfig(ensemble, leaving=str(leader.id))
    leader.stop()


def see_what_a_log_holds(ensemble):
    file = max((ensemble.servers[0].data / "gamekeeper").glob("log.*"))
    subprocess.run([GAMEKEEPER, "dump", file], check=True, stdout=subprocess.DEVNULL)


# The procedure for each row, and the ensemble sizes (voters, observers) on which it runs.
ROWS = {
    "Upgrade": (install_another_version, [(3, 0)]),
    "Add a voter": (add_a_server, [(2, 0), (3, 0)]),
    "Add an observer, or demote a voter": (add_an_observer, [(3, 0)]),
    "Promote an observer": (make_an_observer_a_voter, [(3, 1)]),
    "Remove a server": (remove_a_server, [(3, 0), (4, 0)]),
    "Replace a disk": (replace_a_disk, [(3, 0)]),
    "Move a server to a new host": (move_a_server, [(3, 0)]),
    "Grow from one server to three": (go_from_one_to_three, [(1, 0)]),
    "Inspect a log or snapshot": (see_what_a_log_holds, [(3, 0)]),
}


def test_every_documented_procedure_is_tested():
    guide = pathlib.Path(__file__).parents[2] / "docs/operating/overview.md"
    tasks = [row.split("|")[1].strip() for row in TABLE.search(guide.read_text())[1].splitlines()]
    assert tasks == list(ROWS), f"the rows in docs/operating/overview.md do not match ROWS: {tasks}"


@pytest.mark.parametrize("task, size", [(task, size) for task, (_, sizes) in ROWS.items() for size in sizes], ids=str)
def test_procedure(ensemble, task, size):
    procedure, _ = ROWS[task]
    ensemble.bootstrap(*size, settings=SETTINGS)
    with Writer() as writer:
        time.sleep(1)
        procedure(ensemble)
        pause, lost = writer.end()
    print(f"{task:44}voters: {size[0]}, longest pause: {pause:.2f} s, writes lost: {lost}", flush=True)
    assert pause <= PAUSE_MAX and lost == 0

"""Takes turns as the leader with sequential znodes, and records each term for the checker.

The argument selects what follows a connection loss: `retry` creates the znode again, and `search` first looks for it.
"""

import json
import logging
import os
import sys
import threading
import time
import uuid

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, NoNodeError
from kazoo.retry import KazooRetry

ROOT = "/election"
COUNTER = "/terms"
TERM_S = 0.3


def create_blindly(client: KazooClient, prefix: str) -> str:
    # If only the reply was lost, a retry leaves a znode that blocks every candidate while this session lives.
    path: str = client.create(f"{ROOT}/{prefix}", ephemeral=True, sequence=True)
    return path.removeprefix(f"{ROOT}/")


def create_unless_found(client: KazooClient, prefix: str) -> str:
    # The new connection's server may not have applied the earlier create yet.
    client.sync(ROOT)
    found: list[str] = [name for name in client.get_children(ROOT) if name.startswith(prefix)]
    return found[0] if found else create_blindly(client, prefix)


def await_turn(client: KazooClient, name: str) -> None:
    while True:
        changed = threading.Event()
        names = client.get_children(ROOT, watch=lambda _event, changed=changed: changed.set())
        if name not in names:
            raise NoNodeError
        if name == min(names, key=lambda other: other[-10:]):
            return
        changed.wait(timeout=1)


def count_term(client: KazooClient, name: str) -> int:
    number = int(client.get(COUNTER)[0] or "0") + 1
    transaction = client.transaction()
    transaction.check(f"{ROOT}/{name}", 0)
    transaction.set_data(COUNTER, str(number).encode())
    for result in transaction.commit():
        if isinstance(result, Exception):
            raise result
    return number


def record(type: str, **more: object) -> None:
    print(json.dumps({"type": type, "f": "increment", **more}), flush=True)


create = {"retry": create_blindly, "search": create_unless_found}[sys.argv[1]]
logging.disable(logging.WARNING)
client = KazooClient(
    os.environ["SIM_SERVERS"],
    timeout=4,
    connection_retry=KazooRetry(max_tries=-1, max_delay=0.5),
    command_retry=KazooRetry(max_tries=-1, max_delay=0.5),
)
client.start_async().wait()
for path in (ROOT, COUNTER):
    client.retry(client.ensure_path, path)
while True:
    record("invoke")
    name = client.retry(create, client, f"{uuid.uuid4().hex}-")
    try:
        client.retry(await_turn, client, name)
        record("ok", value=count_term(client, name))
        time.sleep(TERM_S)
    except KazooException as error:
        record("info", error=repr(error))
    # A recursive delete succeeds even if the znode is gone.
    client.retry(client.delete, f"{ROOT}/{name}", recursive=True)

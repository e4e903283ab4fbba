"""Issues invoice numbers under kazoo's Lock, and records each number for the checker.

The argument selects the write: `unfenced` trusts the lock, and `fenced` requires that the lock's znode still exists.
"""

import json
import logging
import os
import sys
import time

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.recipe.lock import Lock
from kazoo.retry import KazooRetry

PATH = "/invoice"
RENDER_S = 0.3


def write_unfenced(client: KazooClient, _lock: Lock, data: bytes) -> None:
    # If the session has expired, kazoo opens another, and the write succeeds without the lock.
    client.set(PATH, data)


def write_fenced(client: KazooClient, lock: Lock, data: bytes) -> None:
    transaction = client.transaction()
    transaction.check(f"{lock.path}/{lock.node}", 0)
    transaction.set_data(PATH, data)
    for result in transaction.commit():
        if isinstance(result, Exception):
            raise result


def record(type: str, **more: object) -> None:
    print(json.dumps({"type": type, "f": "increment", **more}), flush=True)


write = {"unfenced": write_unfenced, "fenced": write_fenced}[sys.argv[1]]
logging.disable(logging.WARNING)
client = KazooClient(
    os.environ["SIM_SERVERS"],
    timeout=4,
    connection_retry=KazooRetry(max_tries=-1, max_delay=0.5),
    command_retry=KazooRetry(max_tries=-1, max_delay=0.5),
)
client.start_async().wait()
client.retry(client.ensure_path, PATH)
while True:
    record("invoke")
    try:
        with (lock := client.Lock("/lock")):
            number = int(client.get(PATH)[0] or "0") + 1
            time.sleep(RENDER_S)
            client.retry(write, client, lock, str(number).encode())
        record("ok", value=number)
    except KazooException as error:
        # The outcome is unknown, so the checker allows one increment or none.
        record("info", error=repr(error))

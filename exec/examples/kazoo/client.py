"""Increments a counter in a znode with kazoo, and records each increment for the checker.

The argument selects how: `recipe` uses kazoo's Counter, and `no-retry` one conditional write.
"""

import json
import logging
import os
import sys
import time

from kazoo.client import KazooClient
from kazoo.exceptions import BadVersionError, KazooException
from kazoo.retry import KazooRetry

PATH = "/counter"


def increment_with_recipe(client):
    # After a connection loss the recipe starts over, although its write may have committed.
    return (client.Counter(PATH) + 1).post_value


def increment_without_retry(client):
    old, stat = client.get(PATH)
    new = int(old or "0") + 1
    client.set(PATH, str(new).encode(), version=stat.version)
    return new


def record(type, **more):
    print(json.dumps({"type": type, "f": "increment", **more}), flush=True)


increment = {"recipe": increment_with_recipe, "no-retry": increment_without_retry}[sys.argv[1]]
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
        record("ok", value=increment(client))
    except BadVersionError as error:
        record("fail", error=repr(error))
    except KazooException as error:
        # The outcome is unknown, so the checker allows one increment or none.
        record("info", error=repr(error))
    time.sleep(0.1)

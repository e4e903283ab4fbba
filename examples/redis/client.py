"""Reads and writes three keys in Redis, and prints each operation as JSON lines."""

import itertools
import json
import os
import random
import time

import redis

server = redis.Redis("s1", socket_timeout=1, decode_responses=True)


def record(type, operation, **more):
    print(json.dumps({"type": type, **operation, **more}), flush=True)


for number in itertools.count():
    key = random.choice("xyz")
    # Unique values show which write a read has observed.
    value = f"{os.environ['SIM_HOST']}-{number}"
    read = {"f": "read", "key": key}
    write = {"f": "write", "key": key, "value": value}
    operation = random.choice([read, write])
    record("invoke", operation)
    try:
        if operation is read:
            record("ok", read, value=server.get(key))
        else:
            server.set(key, value)
            record("ok", write)
    except redis.RedisError as error:
        # `info` means that the outcome is unknown: the write may have taken effect.
        record("info", operation, error=str(error))
    time.sleep(0.1)

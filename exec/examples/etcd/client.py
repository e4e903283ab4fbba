"""Reads, writes and compares-and-sets two keys through etcd's JSON gateway, on random servers."""

import base64
import itertools
import json
import os
import random
import socket
import time

SERVERS = os.environ["SIM_SERVERS"].split(",")


def record(type, operation, **more):
    print(json.dumps({"type": type, **operation, **more}), flush=True)


def encode(text):
    return base64.b64encode(text.encode()).decode()


def call(method, request):
    """Sends one HTTP/1.0 request. `urllib` would take a tenth of a run's CPU time."""
    body = json.dumps(request)
    with socket.create_connection((random.choice(SERVERS), 2379), timeout=1) as connection:
        connection.sendall(f"POST /v3/kv/{method} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        head, _, body = connection.makefile("rb").read().decode().partition("\r\n\r\n")
    if not head.startswith("HTTP/1.0 200"):
        raise OSError(body or "the server has closed the connection")
    return json.loads(body)


last_read = {}
for number in itertools.count():
    key, new = random.choice("xy"), f"{os.environ['SIM_HOST']}-{number}"
    old = last_read.get(key) or "none"
    f, value = random.choice([("read", None), ("write", new), ("cas", [old, new])])
    operation = {"f": f, "key": key, "value": value}
    put = {"key": encode(key), "value": encode(new)}
    record("invoke", operation)
    try:
        if f == "read":
            found = call("range", {"key": encode(key)}).get("kvs")
            last_read[key] = found and base64.b64decode(found[0]["value"]).decode()
            record("ok", operation, value=last_read[key])
        elif f == "write":
            call("put", put)
            record("ok", operation)
        else:
            compare = {"key": encode(key), "target": "VALUE", "value": encode(old)}
            response = call("txn", {"compare": [compare], "success": [{"request_put": put}]})
            if response.get("succeeded"):
                record("ok", operation)
            else:
                record("fail", operation, refused=True)
    except (OSError, json.JSONDecodeError) as error:
        record("info", operation, error=str(error))
    time.sleep(0.2)

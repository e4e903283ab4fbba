"""Puts, deletes and reads keys through etcd's JSON gateway, and checks their revisions.

Each argument adds a client of another feature: `watch` or `lease`.
"""

import base64
import contextlib
import http.client
import itertools
import json
import os
import random
import sys
import time

from workload import always, emit, spawn

SERVERS = os.environ["SIM_SERVERS"].split(",")
ERRORS = OSError, http.client.HTTPException, json.JSONDecodeError
LEASE_TTL_S = 3
# Some runs are busy, and others are mostly idle.
PAUSE_S = random.choice([0.1, 0.3, 0.9])

# The highest revision that any client has seen, and the revision at which each value was written.
newest = 1
revisions = {}


def encode(text):
    return base64.b64encode(text.encode()).decode()


class Client:
    """Uses one server until a request fails, and then a random one."""

    def __init__(self, timeout_s=1):
        self.timeout_s, self.idle = timeout_s, None

    @contextlib.contextmanager
    def stream(self, path, **request):
        connection = self.idle or http.client.HTTPConnection(random.choice(SERVERS), 2379, self.timeout_s)
        self.idle = None
        connection.request("POST", f"/v3/{path}", json.dumps(request))
        response = connection.getresponse()
        if response.status != 200:
            raise http.client.HTTPException(response.reason)
        yield response
        self.idle = connection

    def call(self, path, **request):
        with self.stream(path, **request) as response:
            return json.load(response)


def read_and_write(process):
    global newest
    client = Client()
    for number in itertools.count():
        time.sleep(random.expovariate(1 / PAUSE_S))
        method, key = random.choice(["put", "deleterange", "range"]), random.choice("abc")
        value = f"{process}-{number}" if method == "put" else None
        operation = dict(process=process, f="read" if method == "range" else "write", key=key)
        request = dict(value=encode(value)) if value else {}
        minimum = newest + (method == "put")
        emit(type="invoke", value=value, **operation)
        try:
            response = client.call(f"kv/{method}", key=encode(key), **request)
        except ERRORS as error:
            emit(type="fail" if isinstance(error, ConnectionRefusedError) else "info", value=value, **operation)
            continue
        revision = written = int(response["header"]["revision"])
        for pair in response.get("kvs", []):
            value, written = base64.b64decode(pair["value"]).decode(), int(pair["mod_revision"])
        emit(type="ok", value=value, **operation)
        always(revision >= minimum, "revisions do not decrease", method=method, minimum=minimum, revision=revision)
        newest = max(newest, revision)
        if value:
            first = revisions.setdefault(value, written)
            always(written == first, "a write has one revision", first=first, revision=written)


def watch():
    while True:
        time.sleep(0.2)
        expected = max(2, newest + random.randint(-5, 1))
        request = dict(key=encode("a"), range_end=encode("z"), start_revision=expected)
        with contextlib.suppress(*ERRORS), Client().stream("watch", create_request=request) as lines:
            for line in itertools.islice(lines, random.randint(2, 6)):
                for event in json.loads(line).get("result", {}).get("events", []):
                    revision = int(event["kv"]["mod_revision"])
                    always(revision == expected, "a watch has no gaps", expected=expected, revision=revision)
                    expected += 1


def lease():
    client, id = Client(timeout_s=0.4), None
    while True:
        time.sleep(0.3)
        sent = time.monotonic()
        with contextlib.suppress(*ERRORS):
            if not id:
                id, renewed = client.call("lease/grant", TTL=LEASE_TTL_S)["ID"], sent
            elif result := client.call("lease/keepalive", ID=id).get("result"):
                if "TTL" in result:
                    renewed = sent
                else:
                    id, age_s = None, time.monotonic() - renewed
                    # The margin allows for clock drift.
                    always(age_s > 0.9 * LEASE_TTL_S, "a lease lasts for its TTL", age_s=age_s)


for process in range(3):
    spawn(read_and_write, process)
for feature in sys.argv[1:]:
    spawn({"watch": watch, "lease": lease}[feature])

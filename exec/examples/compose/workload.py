"""Deposits one unit at a time, and checks that each deposit is credited exactly once."""

import http.client
import json
import time
import urllib.request

DEPOSITS = 30


def request(method, path, body=None):
    """Retries a request until it succeeds. Any request can fail under faults."""
    while True:
        try:
            prepared = urllib.request.Request(f"http://web:8000{path}", body, method=method)
            with urllib.request.urlopen(prepared, timeout=2) as response:
                return json.load(response)
        except (OSError, http.client.HTTPException):
            time.sleep(0.2)


for deposited in range(1, DEPOSITS + 1):
    request("PUT", f"/deposits/{deposited}", b"1")
    time.sleep(0.2)
    account = request("GET", "/account")
    if account["pending"] == 0:
        assert account["balance"] == deposited, f"deposited {deposited}, but the balance is {account['balance']}"

while (account := request("GET", "/account"))["pending"]:
    time.sleep(0.2)
assert account["balance"] == DEPOSITS, f"deposited {DEPOSITS}, but the balance is {account['balance']}"

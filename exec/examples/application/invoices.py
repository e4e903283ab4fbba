"""Numbers invoices under a lock that expires. Usage: invoices.py plain|fenced"""

import contextlib
import os
import sys

from common import NotApplied, Redis, record, work

LEASE_MS = 5000
IF_OWNER = "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call({}) end"
UNLOCK = IF_OWNER.format("'DEL', KEYS[1]")
SET_IF_OWNER = IF_OWNER.format("'SET', KEYS[2], ARGV[2]")

redis = Redis()


def save(number, token):
    if sys.argv[1] == "fenced":
        if not redis.call("EVAL", SET_IF_OWNER, 2, "lock", "invoice", token, number):
            raise NotApplied("the lock has expired")
    else:
        # The bug: the lock may have expired, and another worker may have used this number.
        redis.call("SET", "invoice", number)


def take_number(token):
    try:
        if not redis.call("SET", "lock", token, "NX", "PX", LEASE_MS):
            raise NotApplied("the lock is held")
        number = int(redis.call("GET", "invoice") or 0) + 1
    except OSError as error:
        raise NotApplied(error) from error
    save(number, token)
    return number


def invoice():
    token = os.urandom(8).hex()
    record("invoke", "increment")
    try:
        record("ok", "increment", value=take_number(token))
    except NotApplied as error:
        record("fail", "increment", error=str(error))
    except OSError as error:
        record("info", "increment", error=str(error))
    # If this fails, the lock expires.
    with contextlib.suppress(OSError):
        redis.call("EVAL", UNLOCK, 1, "lock", token)


work(redis, invoice)

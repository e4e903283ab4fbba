"""Credits deposits to an account, and retries after errors. Usage: deposits.py plain|idempotent"""

import os
import sys
import time

from common import Redis, record, work

CREDIT_ONCE = """
if redis.call('SADD', KEYS[2], ARGV[1]) == 1 then redis.call('INCRBY', KEYS[1], ARGV[2]) end
"""
AMOUNT = 10

redis = Redis()


def credit(deposit_id):
    if sys.argv[1] == "idempotent":
        redis.call("EVAL", CREDIT_ONCE, 2, "balance", "deposits", deposit_id, AMOUNT)
    else:
        # The bug: an earlier attempt may have taken effect, although it ended with an error.
        redis.call("INCRBY", "balance", AMOUNT)


def retry(request):
    while True:
        try:
            return request()
        except OSError as error:
            print(f"retrying: {error}", flush=True)
            time.sleep(0.5)


def deposit():
    deposit_id = os.urandom(8).hex()
    record("invoke", "add", value=AMOUNT)
    retry(lambda: credit(deposit_id))
    record("ok", "add", value=AMOUNT)

    record("invoke", "read")
    balance = retry(lambda: redis.call("GET", "balance"))
    record("ok", "read", value=int(balance or 0))


work(redis, deposit)

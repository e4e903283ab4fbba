"""Credits the queued deposits to the account."""

import os
import time
from contextlib import closing

import psycopg2


def send_receipt():
    """Stands for a request to a mail service."""
    time.sleep(0.1)


def credit_next(cursor):
    """Credits one deposit. Returns False if none is queued."""
    cursor.execute("SELECT id, amount FROM deposits WHERE NOT is_credited LIMIT 1 FOR UPDATE")
    row = cursor.fetchone()
    if row is None:
        return False
    deposit, amount = row
    print(f"crediting deposit {deposit}")
    cursor.execute("UPDATE account SET balance = balance + %s", [amount])
    send_receipt()
    cursor.execute("UPDATE deposits SET is_credited = true WHERE id = %s", [deposit])
    return True


def work(database):
    # The bug: in this mode each statement is a transaction of its own, and `commit` has no effect.
    database.autocommit = not os.environ.get("FIXED")
    cursor = database.cursor()
    while True:
        has_worked = credit_next(cursor)
        database.commit()
        if not has_worked:
            time.sleep(0.1)


while True:
    try:
        with closing(psycopg2.connect(os.environ["DATABASE"])) as database:
            work(database)
    except psycopg2.Error as error:
        print(f"reconnecting: {error}")
        time.sleep(0.2)

"""Runs serializable list-append transactions in PostgreSQL, and prints each one as JSON lines."""

import itertools
import json
import os
import random
import select
import sys
import threading
import time

import psycopg2
from psycopg2 import extensions

READ = "select list from lists where key = %s"
APPEND = "insert into lists values (%s, %s) on conflict (key) do update set list = lists.list || excluded.list"

elements = itertools.count()
commits = 0


def record(type, process, operations, **more):
    event = {"type": type, "process": process, "f": "txn", "value": operations, **more}
    os.write(1, json.dumps(event).encode() + b"\n")


def wait(connection):
    """Waits for the server with a timeout, which libpq does not have for queries."""
    while (state := connection.poll()) != extensions.POLL_OK:
        sockets = ([connection], []) if state == extensions.POLL_READ else ([], [connection])
        if not any(select.select(*sockets, [], 2)):
            raise psycopg2.OperationalError("timeout")


def generate():
    # The keys advance, so that lists stay short and inserts race with updates.
    key = commits // 4 + random.randrange(4)
    return ["r", key, None] if random.random() < 0.5 else ["append", key, next(elements)]


def execute(cursor, f, key, value):
    if f == "append":
        cursor.execute(APPEND, (key, [value]))
    else:
        cursor.execute(READ, (key,))
        (value,) = cursor.fetchone() or ([],)
    time.sleep(random.expovariate(50))
    return [f, key, value]


def connect():
    connection = psycopg2.connect("host=s1 user=sim dbname=postgres sslmode=disable gssencmode=disable")
    connection.set_session(isolation_level="serializable")
    return connection


def run(process):
    global commits
    connection = None
    while True:
        operations, results = [generate() for _ in range(random.randint(1, 4))], None
        record("invoke", process, operations)
        try:
            if not connection or connection.closed:
                connection = connect()
            connection.rollback()
            results = [execute(connection.cursor(), *operation) for operation in operations]
            connection.commit()
        except extensions.TransactionRollbackError as error:
            record("fail", process, operations, error=type(error).__name__)
        except psycopg2.Error as error:
            # Once the client has sent the commit, the transaction may have taken effect.
            record("info" if results else "fail", process, operations, error=str(error).partition("\n")[0])
            time.sleep(0.3)
        else:
            record("ok", process, results)
            commits += 1


extensions.set_wait_callback(wait)
threading.excepthook = lambda failure: (sys.excepthook(*failure[:3]), os._exit(1))
for process in range(5):
    threading.Thread(target=run, args=[process]).start()

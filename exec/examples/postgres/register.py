"""Reads and writes three rows of an SQL table. The argument is `postgres` or `mariadb`."""

import itertools
import json
import os
import random
import sys
import time

if sys.argv[1] == "postgres":
    import psycopg2 as driver

    OPTIONS = dict(dbname="postgres", tcp_user_timeout=2000, keepalives_idle=1, keepalives_interval=1)
    UPSERT = "on conflict (k) do update set v = excluded.v"
else:
    import pymysql as driver

    OPTIONS = dict(database="test", read_timeout=2)
    UPSERT = "on duplicate key update v = values(v)"


def record(type, operation, **more):
    print(json.dumps({"type": type, **operation, **more}), flush=True)


connection = None
for number in itertools.count():
    key, value = random.choice("xyz"), f"{os.environ['SIM_HOST']}-{number}"
    operation = random.choice([{"f": "read", "key": key}, {"f": "write", "key": key, "value": value}])
    record("invoke", operation)
    try:
        connection = connection or driver.connect(host="s1", connect_timeout=2, **OPTIONS)
        cursor = connection.cursor()
        if operation["f"] == "write":
            cursor.execute(f"insert into registers values (%s, %s) {UPSERT}", (key, value))
        else:
            cursor.execute("select v from registers where k = %s", (key,))
            (value,) = cursor.fetchone() or (None,)
        connection.commit()
        record("ok", operation, value=value)
    except driver.Error as error:
        # Without a connection, the operation was certainly not sent.
        record("info" if connection else "fail", operation, error=str(error))
        connection = cursor = None
    time.sleep(0.2)

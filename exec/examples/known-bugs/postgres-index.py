"""Updates rows during online maintenance, and checks that the primary key's index has every row."""

import random
import time

import psycopg2
from workload import always, reached, spawn

ROWS = 30000
MAINTENANCE = ["vacuum items", "reindex index concurrently items_pkey", "reindex table concurrently items"]


def update(cursor):
    # Recent rows are the most popular.
    key = ROWS - int(random.expovariate(1 / 5))
    cursor.execute("update items set value = repeat('x', %s) where key = %s", (random.randrange(500), key))


def maintain(cursor):
    cursor.execute(statement := random.choice(MAINTENANCE))
    reached(statement)
    cursor.execute("set enable_seqscan = off; select count(value) from items where key > 0")
    (rows,) = cursor.fetchone()
    always(rows == ROWS, "the index has every row", rows=rows, after=statement)


def repeat(operation, pause_s):
    while True:
        try:
            connection = psycopg2.connect("host=s1 user=sim dbname=postgres sslmode=disable gssencmode=disable")
            connection.autocommit = True
            while True:
                operation(connection.cursor())
                time.sleep(random.expovariate(1 / pause_s))
        except psycopg2.Error:
            time.sleep(0.3)


for _ in range(3):
    spawn(repeat, update, 0.008)
spawn(repeat, maintain, 0.2)

"""Checks a SQLite database, and then updates it forever. The arguments are pragmas.

SQLite is embedded, so this process is both the server and its client. After an I/O error it exits,
and the simulator restarts it. Restarts are most of a run's cost, so it does not import `json`.
"""

import random
import sqlite3
import sys
import time


def record(type, f, value="null"):
    sys.stdout.write(f'{{"type": "{type}", "f": "{f}", "value": {value}}}\n')


def check(assert_type, message, condition, details=""):
    """Prints an assertion in the format of the Antithesis SDKs."""
    escaped = "".join(f"\\u{byte:04x}" for byte in details.encode())
    fields = f'"assert_type": "{assert_type}", "message": "{message}", "condition": {str(condition).lower()}'
    sys.stdout.write(f'{{"antithesis_assert": {{{fields}, "details": "{escaped}"}}}}\n')


db = sqlite3.connect("test.db", isolation_level=None)
try:
    for pragma in sys.argv[1:]:
        db.execute(f"PRAGMA {pragma}")
    (result,) = db.execute("PRAGMA integrity_check(1)").fetchone()
except sqlite3.OperationalError:
    raise  # An I/O error or a full disk is not corruption.
except sqlite3.DatabaseError as error:
    result = str(error)
check("always", "the database is not corrupt", result == "ok", result)

db.execute("CREATE TABLE IF NOT EXISTS items (id INTEGER PRIMARY KEY, txn INTEGER UNIQUE, data BLOB)")

# The number of the last transaction is a register, so a lost commit is a stale read.
record("invoke", "read")
(txn,) = db.execute("SELECT coalesce(max(txn), 0) FROM items").fetchone()
# After a crash, SQLite recovers a commit that was written but never synced or acknowledged, and a
# power cut can still undo that commit. Another commit makes the result of the read durable.
db.execute(f"PRAGMA user_version = {txn}")
record("ok", "read", txn)
check("sometimes", "committed transactions are recovered", txn > 0)

while True:
    txn += 1
    row = (random.randrange(100), txn, random.randbytes(random.randrange(6000)))
    record("invoke", "write", txn)
    db.execute("REPLACE INTO items VALUES (?, ?, ?)", row)
    record("ok", "write", txn)
    time.sleep(0.05)

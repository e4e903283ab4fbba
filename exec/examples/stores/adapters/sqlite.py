"""SQLite. The variant is the journal mode."""

import random
import sqlite3

BUSY = ["database is locked"]
MAINTENANCE = ["VACUUM", "PRAGMA wal_checkpoint(PASSIVE)", "PRAGMA wal_checkpoint(TRUNCATE)"]


def connect(journal_mode):
    connection = sqlite3.connect("db", check_same_thread=False)
    # With FULL, a power cut may undo a commit in the journal mode DELETE.
    connection.executescript(f"PRAGMA synchronous = EXTRA; PRAGMA journal_mode = {journal_mode}")
    return connection


class Store:
    def __init__(self, variant, create):
        self.writer = connect(variant)
        self.other = connect(variant)
        if create:
            self.writer.execute("CREATE TABLE items (key INT PRIMARY KEY, value TEXT)")

    def commit(self, changes):
        with self.writer:
            self.writer.executemany("REPLACE INTO items VALUES (?, ?)", changes.items())
            self.writer.execute("DELETE FROM items WHERE value IS NULL")

    def scan(self):
        problems = self.other.execute("PRAGMA integrity_check").fetchall()
        if problems != [("ok",)]:
            raise sqlite3.DatabaseError(problems)
        return self.other.execute("SELECT key, value FROM items").fetchall()

    def maintain(self):
        self.other.executescript(random.choice(MAINTENANCE))

    def close(self):
        self.other.close()
        self.writer.close()

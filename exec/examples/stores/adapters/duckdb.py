"""DuckDB. The variant is the size of the write-ahead log that triggers a checkpoint."""

# The package `duckdb` wraps this module, and takes four times as long to import.
import _duckdb as duckdb

BUSY = ["other write transactions"]


class Store:
    def __init__(self, variant, create):
        self.db = duckdb.connect("db", config={"checkpoint_threshold": variant, "threads": 1})
        if create:
            self.db.execute("CREATE TABLE items (key INTEGER PRIMARY KEY, value TEXT)")

    def commit(self, changes):
        keys = ", ".join(map(str, changes))
        rows = ", ".join(f"({key}, '{value}')" for key, value in changes.items() if value is not None)
        # Closing the cursor rolls a failed transaction back.
        with self.db.cursor() as cursor:
            cursor.execute(f"BEGIN; DELETE FROM items WHERE key IN ({keys}); INSERT INTO items VALUES {rows}; COMMIT")

    def scan(self):
        return self.db.execute("SELECT key, value FROM items").fetchall()

    def maintain(self):
        self.db.execute("CHECKPOINT")

    def close(self):
        self.db.close()

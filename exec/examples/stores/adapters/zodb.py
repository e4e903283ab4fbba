"""The object database ZODB, on a FileStorage, with one object per key."""

import ZODB
from persistent.mapping import PersistentMapping

BUSY = ["ConflictError"]


class Store:
    def __init__(self, variant, create):
        self.db = ZODB.DB("db")

    def commit(self, changes):
        with self.db.transaction() as connection:
            for key, value in changes.items():
                if value is None:
                    connection.root().pop(key, None)
                else:
                    connection.root().setdefault(key, PersistentMapping())["value"] = value

    def scan(self):
        with self.db.transaction() as connection:
            return [(key, item["value"]) for key, item in connection.root().items()]

    def maintain(self):
        self.db.pack()

    def close(self):
        self.db.close()

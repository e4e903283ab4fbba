"""LMDB. The variant `writemap` writes through a memory mapping."""

import lmdb


class Store:
    def __init__(self, variant, create):
        self.db = lmdb.open("db", create=create, map_size=8 << 20, writemap=variant == "writemap")

    def commit(self, changes):
        with self.db.begin(write=True) as transaction:
            for key, value in changes.items():
                if value is None:
                    transaction.delete(b"%d" % key)
                else:
                    transaction.put(b"%d" % key, value.encode())

    def scan(self):
        with self.db.begin() as transaction:
            return [(int(key), value.decode("latin1")) for key, value in transaction.cursor()]

    def maintain(self):
        self.db.reader_check()

    def close(self):
        self.db.close()

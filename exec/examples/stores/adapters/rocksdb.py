"""RocksDB. The variant `blobs` stores the values in separate files."""

import random

import rocksdict


class Store:
    def __init__(self, variant, create):
        options = rocksdict.Options(raw_mode=True)
        options.create_if_missing(create)
        options.set_write_buffer_size(64 << 10)
        options.set_max_file_opening_threads(1)
        options.set_enable_blob_files(variant == "blobs")
        self.db = rocksdict.Rdict("db", options)

    def commit(self, changes):
        batch = rocksdict.WriteBatch(raw_mode=True)
        for key, value in changes.items():
            if value is None:
                batch.delete(b"%d" % key)
            else:
                batch.put(b"%d" % key, value.encode())
        options = rocksdict.WriteOptions()
        options.sync = True
        self.db.write(batch, options)

    def scan(self):
        return [(int(key), value.decode("latin1")) for key, value in self.db.items()]

    def maintain(self):
        if random.random() < 0.5:
            self.db.flush()
        else:
            self.db.compact_range(None, None)

    def close(self):
        self.db.close()

"""The search index tantivy, with one document per key."""

import os

import tantivy


class Store:
    def __init__(self, variant, create):
        if create:
            schema = tantivy.SchemaBuilder()
            schema.add_integer_field("key", stored=True, indexed=True)
            schema.add_bytes_field("value", stored=True)
            os.mkdir("db")
            tantivy.Index(schema.build(), "db")
        self.index = tantivy.Index.open("db")
        self.writer = self.index.writer(heap_size=15_000_000, num_threads=1)

    def commit(self, changes):
        try:
            for key, value in changes.items():
                self.writer.delete_documents_by_term("key", key)
                if value is not None:
                    self.writer.add_document(tantivy.Document(key=key, value=value.encode()))
            self.writer.commit()
        except Exception:
            self.writer.rollback()
            raise

    def scan(self):
        self.index.reload()
        searcher = self.index.searcher()
        hits = searcher.search(tantivy.Query.all_query(), limit=searcher.num_docs + 1).hits
        documents = [searcher.doc(address) for _score, address in hits]
        return [(it["key"][0], bytes(it["value"][0]).decode("latin1")) for it in documents]

    def maintain(self):
        self.writer.garbage_collect_files()

    def close(self):
        self.writer.wait_merging_threads()

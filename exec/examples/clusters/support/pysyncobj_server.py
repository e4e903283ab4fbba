"""Serves a dictionary that PySyncObj replicates. A request is a line of JSON: a method and its arguments."""

import contextlib
import json
import os
import socketserver
import threading

from pysyncobj import SyncObj, SyncObjConf, SyncObjException, replicated_sync

HOST = os.environ["SIM_HOST"]
PEERS = [host for host in os.environ["SIM_SERVERS"].split(",") if host != HOST]
ROLES = ["follower", "candidate", "leader"]


class Store(SyncObj):
    def __init__(self):
        conf = SyncObjConf(
            journalFile="journal",
            fullDumpFile="snapshot",
            logCompactionMinEntries=int(os.environ["SNAPSHOT_ENTRIES"]),
            connectionRetryTime=0.5,
            onStateChanged=lambda _, role: print(f"became {ROLES[role]} in term {self.raftCurrentTerm}", flush=True),
            # The library's own thread could load the snapshot before the fields below are initialised.
            autoTick=False,
        )
        super().__init__(f"{HOST}:7001", [f"{peer}:7001" for peer in PEERS], conf)
        self.entries = {}
        self.last_position = 0

    @replicated_sync(timeout=1)
    def append(self, text):
        self.last_position += 1
        self.entries[self.last_position] = text
        return self.last_position

    @replicated_sync(timeout=1)
    def remove(self, position):
        self.entries.pop(position, None)

    def scan(self):
        return list(self.entries.copy().items())


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        with contextlib.suppress(OSError, json.JSONDecodeError):
            for method, *arguments in map(json.loads, self.rfile):
                try:
                    response = dict(result=getattr(store, method)(*arguments))
                except SyncObjException as error:
                    response = dict(error=error.errorCode)
                self.wfile.write(f"{json.dumps(response)}\n".encode())


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


store = Store()
threading.Thread(target=Server((HOST, 7000), Handler).serve_forever, daemon=True).start()
while True:
    store.doTick(0.05)

"""Rows in dqlite or its fork cowsql. Raft commits each transaction once a majority has synced it."""

import random

from support.dqlite import ADD, ASSIGN, PORT, REMOVE, SPARE, STANDBY, TRANSFER, VOTER, Connection

PROMISES = {"durable", "ordered", "committed-reads"}


class Client:
    def __init__(self, host):
        self.id = int(host.removeprefix("s"))
        self.replica = Connection(host)
        self.to_leader = None

    def leader(self):
        self.to_leader = self.to_leader or Connection(self.replica.leader())
        return self.to_leader

    def setup(self):
        self.restore()
        self.leader().execute("create table if not exists log (position integer primary key autoincrement, text)")

    def append(self, value, text):
        return self.leader().execute(f"insert into log (text) values ('{text}')")

    def remove(self, position, value):
        self.leader().execute(f"delete from log where position = {position}")

    def scan(self):
        return self.replica.query_replica("select position, text from log")

    def lead(self):
        self.leader().call(TRANSFER, self.id)

    def reconfigure(self):
        self.restore()
        change = random.choice([(ASSIGN, self.id, STANDBY), (ASSIGN, self.id, SPARE), (REMOVE, self.id)])
        self.leader().call(*change)
        return change

    def restore(self):
        roles = self.leader().roles()
        for member in (1, 2, 3):
            if member not in roles:
                self.leader().call(ADD, member, f"10.0.0.{member}:{PORT}")
            if roles.get(member) != VOTER:
                self.leader().call(ASSIGN, member, VOTER)

    def close(self):
        self.replica.close()
        if self.to_leader:
            self.to_leader.close()

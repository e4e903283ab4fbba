"""The key-value store of Ra, RabbitMQ's Raft library. See support/erlang/ra_replica.erl."""

from support.erlang import Frontend

PROMISES = {"durable", "ordered", "committed-reads"}


class Client(Frontend):
    def lead(self):
        self.call("lead")

    def compact(self):
        self.call("compact")

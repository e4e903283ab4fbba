"""A Mnesia table, whose reads can precede the sync of the log. See support/erlang/mnesia_replica.erl."""

from support.erlang import Frontend

PROMISES = {"durable"}


class Client(Frontend):
    def compact(self):
        self.call("compact")

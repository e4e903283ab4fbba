"""Khepri, RabbitMQ's metadata store. See support/erlang/khepri_replica.erl."""

from support.erlang import Frontend

PROMISES = {"durable", "committed-reads"}


class Client(Frontend):
    def lead(self):
        self.call("lead")

"""A JetStream stream with three replicas and a durable consumer. A position is a sequence number."""

import base64
import json
import random
import time

from support.nats import ApiError, Connection

PROMISES = {"durable", "ordered"}
STREAM = dict(name="log", subjects=["values.*"], storage="file")
CONSUMER = dict(durable_name="all", ack_policy="explicit", ack_wait=2 * 10**9)
NO_MESSAGE_FOUND = 10037


class Client(Connection):
    def __init__(self, host):
        super().__init__(host)
        self.host = host
        self.ack_subjects = []

    def setup(self):
        self.api("STREAM.CREATE.log", num_replicas=3, **STREAM)
        self.api("CONSUMER.CREATE.log.all", stream_name="log", config=CONSUMER)

    def append(self, value, text):
        return self.request(f"values.{value}", text)["seq"]

    def remove(self, position, value):
        if random.random() < 0.5:
            self.api("STREAM.PURGE.log", filter=f"values.{value}")
        else:
            self.api("STREAM.MSG.DELETE.log", seq=position, no_erase=random.random() < 0.5)

    def scan(self):
        # Only the stream's leader responds to reads.
        if not self.is_leader():
            self.api("STREAM.LEADER.STEPDOWN.log", placement=dict(preferred=self.host))
            time.sleep(0.7)
            if not self.is_leader():
                raise OSError(f"{self.host} has not become the leader")
        position = 0
        try:
            while True:
                message = self.api("STREAM.MSG.GET.log", seq=position + 1, next_by_subj="values.*")["message"]
                position = message["seq"]
                yield position, base64.b64decode(message.get("data", "")).decode(errors="replace")
        except ApiError as error:
            if error.errno != NO_MESSAGE_FOUND:
                raise

    def is_leader(self):
        return self.api("STREAM.INFO.log")["cluster"].get("leader") == self.host

    def receive(self, after):
        self.send_request("$JS.API.CONSUMER.MSG.NEXT.log.all", json.dumps(dict(batch=10**6, no_wait=True)))
        for message in self.messages():
            if message.status in (404, 408):
                return
            if message.status:
                raise OSError(f"status {message.status}")
            self.ack_subjects.append(message.reply_to)
            yield int(message.reply_to.split(".")[-4]), message.text

    def acknowledge(self):
        while self.ack_subjects:
            self.publish(self.ack_subjects.pop(0))

    def lead(self):
        endpoint = random.choice(["STREAM.LEADER.STEPDOWN.log", "CONSUMER.LEADER.STEPDOWN.log.all"])
        self.api(endpoint, placement=dict(preferred=self.host))

    def reconfigure(self):
        replicas = random.choice([1, 2, 3, 3])
        self.api("STREAM.UPDATE.log", num_replicas=replicas, **STREAM)
        return replicas

    def restore(self):
        if self.api("STREAM.INFO.log")["config"]["num_replicas"] != 3:
            self.api("STREAM.UPDATE.log", num_replicas=3, **STREAM)

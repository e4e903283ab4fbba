"""The children of a znode, through kazoo. A position is the zxid that created a child."""

import contextlib
import http.client
import logging
import os
import random

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, NoNodeError
from kazoo.handlers.threading import KazooTimeoutError

PROMISES = {"durable", "ordered", "committed-reads"}
ERRORS = (KazooException, KazooTimeoutError, http.client.HTTPException)
SERVERS = os.environ["SIM_SERVERS"].split(",")
SUPER_USER = "super:test"
TIMEOUT_SECONDS = 2

logging.getLogger("kazoo").setLevel(logging.CRITICAL)


class Client:
    def __init__(self, host):
        self.host = host
        self.zk = KazooClient(host, timeout=TIMEOUT_SECONDS, auth_data=[("digest", SUPER_USER)])
        self.zk.start(TIMEOUT_SECONDS)

    def setup(self):
        wait(self.zk.ensure_path_async("/log"))

    def append(self, value, text):
        _, stat = wait(self.zk.create_async(f"/log/{value}", text.encode(), include_data=True))
        return stat.czxid

    def remove(self, position, value):
        wait(self.zk.delete_async(f"/log/{value}"))

    def scan(self):
        reads = [self.zk.get_async(f"/log/{name}") for name in wait(self.zk.get_children_async("/log"))]
        for read in reads:
            # Another client may have removed the child meanwhile.
            with contextlib.suppress(NoNodeError):
                data, stat = wait(read)
                yield stat.czxid, data.decode(errors="replace")

    def lead(self):
        path = f"/commands/transfer_leadership?server={SERVERS.index(self.host) + 1}"
        for leader in SERVERS:
            with contextlib.closing(http.client.HTTPConnection(leader, 8080, TIMEOUT_SECONDS)) as admin:
                admin.request("POST", path, headers={"Authorization": f"digest {SUPER_USER}"})
                if admin.getresponse().status == 200:
                    return
        raise OSError("no server has transferred the leadership")

    def reconfigure(self):
        self.set_members(observer=random.choice([self.host, None]))

    def restore(self):
        self.set_members(observer=None)

    def set_members(self, observer):
        members = [
            f"server.{id}={host}:2888:3888:{'observer' if host == observer else 'participant'};2181"
            for id, host in enumerate(SERVERS, 1)
        ]
        wait(self.zk.reconfig_async(joining=None, leaving=None, new_members=",".join(members), from_config=-1))

    def close(self):
        self.zk.stop()
        self.zk.close()


def wait(result):
    return result.get(timeout=TIMEOUT_SECONDS)

"""Objects in Garage. Two of three nodes have written an acknowledged object, but may not have synced its metadata.

Objects have no order. Garage cannot read a single replica, so a scan is a quorum read through one node.
"""

import http.client
import re

from support.garage import KEY_ID, SECRET, admin, s3

PROMISES = {"durable"}
ERRORS = (http.client.HTTPException,)


class Client:
    def __init__(self, host):
        self.host = host
        self.http = http.client.HTTPConnection(host, 3900, timeout=2)

    def setup(self):
        nodes = {host: min(admin(host, "GetNodeInfo?node=self")["success"]) for host in ("s1", "s2", "s3")}
        for host in nodes:
            admin(host, "ConnectClusterNodes", [f"{nodes[peer]}@{peer}:3901" for peer in nodes if peer != host])
        if admin("s1", "GetClusterLayout")["version"] == 0:
            roles = [dict(id=node, zone=host, capacity=10**9, tags=[]) for host, node in nodes.items()]
            admin("s1", "UpdateClusterLayout", dict(roles=roles))
            admin("s1", "ApplyClusterLayout", dict(version=1))
        if not admin("s1", "ListKeys"):
            admin("s1", "ImportKey", dict(accessKeyId=KEY_ID, secretAccessKey=SECRET))
        [bucket] = admin("s1", "ListBuckets") or [admin("s1", "CreateBucket", dict(globalAlias="log"))]
        permissions = dict(read=True, write=True)
        admin("s1", "AllowBucketKey", dict(bucketId=bucket["id"], accessKeyId=KEY_ID, permissions=permissions))

    def append(self, value, text):
        s3(self.http, "PUT", f"/log/{value}", text)

    def remove(self, position, value):
        s3(self.http, "DELETE", f"/log/{value}")

    def scan(self):
        marker = "0"
        while keys := re.findall("<Key>(.*?)</Key>", s3(self.http, "GET", "/log", query=f"marker={marker}")):
            for key in keys:
                yield None, s3(self.http, "GET", f"/log/{key}")
            marker = keys[-1]

    def close(self):
        self.http.close()

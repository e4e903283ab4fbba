"""Keys in etcd, through its JSON gateway. A position is a revision, and the subscription is a watch."""

import base64
import contextlib
import http.client
import json

PROMISES = {"durable", "ordered", "committed-reads"}
ERRORS = (http.client.HTTPException, json.JSONDecodeError)
ALL_KEYS = dict(key=b"\0", range_end=b"\0")


def entry(pair):
    return int(pair["mod_revision"]), base64.b64decode(pair["value"]).decode(errors="replace")


class Client:
    def __init__(self, host):
        self.host = host
        self.http = http.client.HTTPConnection(host, 2379, timeout=1)

    def post(self, path, **request):
        body = json.dumps(request, default=lambda data: base64.b64encode(data).decode())
        self.http.request("POST", f"/v3/{path}", body)
        response = self.http.getresponse()
        if response.status != 200:
            raise OSError(response.read())
        return response

    def call(self, path, **request):
        return json.load(self.post(path, **request))

    def setup(self):
        self.call("kv/range", **ALL_KEYS)

    def append(self, value, text):
        return int(self.call("kv/put", key=b"%d" % value, value=text.encode())["header"]["revision"])

    def remove(self, position, value):
        self.call("kv/deleterange", key=b"%d" % value)

    def scan(self):
        return map(entry, self.call("kv/range", serializable=True, **ALL_KEYS).get("kvs", []))

    def receive(self, after):
        start = (after or 0) + 1
        watch = self.post("watch", create_request=dict(start_revision=start, **ALL_KEYS))
        with contextlib.closing(self.http), contextlib.suppress(TimeoutError):
            for reply in map(json.loads, watch):
                if "error" in reply:
                    raise OSError(reply["error"])
                if "compact_revision" in reply["result"]:
                    # The events are gone, so list the keys instead, as Kubernetes does.
                    self.http.close()
                    return sorted(it for it in self.scan() if it[0] >= start)
                if puts := [it["kv"] for it in reply["result"].get("events", []) if it.get("type") != "DELETE"]:
                    return map(entry, puts)
        return []

    def lead(self):
        status = self.call("maintenance/status")
        names = {it["ID"]: it.get("name") for it in self.call("cluster/member/list")["members"]}
        with contextlib.closing(Client(names.get(status.get("leader"), self.host))) as leader:
            leader.call("maintenance/transfer-leadership", targetID=status["header"]["member_id"])

    def compact(self):
        self.call("kv/compaction", revision=self.call("maintenance/status")["header"]["revision"])
        self.call("maintenance/defragment")

    def reconfigure(self):
        # A removed voter could only return with an empty disk, so replace a learner that never starts.
        self.restore()
        self.call("cluster/member/add", peerURLs=["http://127.0.0.1:2390"], isLearner=True)

    def restore(self):
        for member in self.call("cluster/member/list", linearizable=True)["members"]:
            if member.get("isLearner"):
                self.call("cluster/member/remove", ID=member["ID"])

    def close(self):
        self.http.close()

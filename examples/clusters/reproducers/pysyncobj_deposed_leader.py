"""Usage: pysyncobj_deposed_leader.py backlog|snapshot [--control]

Shows two defects of PySyncObj 0.3.17 (`pip install pysyncobj==0.3.17`). We have not reported them.
In both, a leader accepts writes while it is partitioned, and the majority commits others. Exits with 1 if the defect occurs.

backlog   The deposed leader never catches up. The new leader sends its backlog in several messages without waiting.
          The rejection of the first moves the next index back, and those of the others move it forward again.
          The control's backlog fits into one message.
snapshot  The deposed leader acknowledges its uncommitted writes, which are then lost. It adopts the commit index
          from the first part of a snapshot, while it still has its own log. The control takes no snapshot.
"""

import os
import sys
import time

from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated
from pysyncobj.transport import TCPTransport

ADDRESSES = [f"127.0.0.1:{port}" for port in (17001, 17002, 17003)]
isolated = set()


class PartitionedTransport(TCPTransport):
    def send(self, node, message):
        return not isolated & {node, self._selfNode} and super().send(node, message)


class Replica(SyncObj):
    def __init__(self, address):
        peers = [it for it in ADDRESSES if it != address]
        super().__init__(address, peers, SyncObjConf(connectionRetryTime=0.5), transportClass=PartitionedTransport)
        self.values = {}

    @replicated
    def put(self, key, value):
        self.values[key] = value


def await_leader(replicas):
    time.sleep(3)
    while not (leaders := [it for it in replicas if it._isLeader()]):
        time.sleep(0.1)
    return leaders[0]


def main(defect, control):
    replicas = [Replica(address) for address in ADDRESSES]
    old = await_leader(replicas)
    isolated.add(old.selfNode)
    results = {}
    for key in ("old-1", "old-2", "old-3"):
        old.put(key, b"", callback=lambda _, error, key=key: results.update({key: error}))

    new = await_leader([it for it in replicas if it is not old])
    for number in range(20):
        new.put(f"new-{number}", os.urandom(10 if control else 30_000), sync=True)
    if defect == "backlog":
        # A further election makes the leader search backwards for the last common entry.
        time.sleep(1)
        new.transferLeadership()
    elif not control:
        new.forceLogCompaction()
    time.sleep(5)
    isolated.clear()
    time.sleep(20)

    sizes = [len(it.values) for it in replicas]
    lost = [key for key, error in results.items() if error == FAIL_REASON.SUCCESS and key not in new.values]
    print(f"20 s after the partition, the replicas have {sizes} values; acknowledged but lost: {lost}")
    return 1 if lost or len(set(sizes)) > 1 else 0


if __name__ == "__main__":
    if sys.argv[1:2] not in (["backlog"], ["snapshot"]):
        sys.exit(__doc__)
    sys.exit(main(sys.argv[1], "--control" in sys.argv))

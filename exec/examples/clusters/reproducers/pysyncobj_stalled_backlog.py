#!/usr/bin/env python3
"""PySyncObj 0.3.17: a deposed leader can stay stale if its backlog needs several messages.

The new leader sends the messages without waiting. The rejection of the first moves the follower's next index back,
and the rejections of the others move it forward again. This depends on timing: on a busy machine, the replica may
catch up. The control's backlog fits into one message.

    pip install pysyncobj==0.3.17
    ./pysyncobj_stalled_backlog.py [--control]

Exit code: 1 if the defect occurs, 0 if it does not, and 2 if the set-up fails.
"""

import argparse
import os
import sys
import time

try:
    import pysyncobj
    from pysyncobj.transport import TCPTransport
except ImportError as error:
    print(f"SET-UP FAILED: {error}", file=sys.stderr)
    sys.exit(2)

ADDRESSES = [f"127.0.0.1:{port}" for port in (17001, 17002, 17003)]
isolated = set()


class PartitionedTransport(TCPTransport):
    def send(self, node, message):
        if node in isolated or self._selfNode in isolated:
            return False
        return super().send(node, message)


class Replica(pysyncobj.SyncObj):
    def __init__(self, address):
        peers = [peer for peer in ADDRESSES if peer != address]
        # Long election timeouts keep the leadership stable on a busy machine.
        conf = pysyncobj.SyncObjConf(connectionRetryTime=0.5, raftMinTimeout=1.5, raftMaxTimeout=3)
        super().__init__(address, peers, conf, transportClass=PartitionedTransport)
        self.values = {}

    @pysyncobj.replicated
    def put(self, key, value):
        self.values[key] = value


def reproduce():
    replicas = [Replica(address) for address in ADDRESSES]
    await_leader(replicas).put("first", b"", sync=True, timeout=30)
    wait_until(lambda: all(replica.values for replica in replicas), "the first write to reach every replica")

    deposed = await_leader(replicas)
    isolated.add(deposed.selfNode)
    for key in ("old-1", "old-2", "old-3"):
        deposed.put(key, b"")

    majority = [replica for replica in replicas if replica is not deposed]
    leader = await_leader(majority)
    for number in range(20):
        leader.put(f"new-{number}", os.urandom(10 if options.control else 4000), sync=True, timeout=30)
    # A further election makes the leader search backwards for the last common entry.
    time.sleep(1)
    leader.transferLeadership()
    await_leader([replica for replica in majority if replica is not leader])
    time.sleep(5)

    isolated.clear()
    wait_until(lambda: deposed.raftCurrentTerm == leader.raftCurrentTerm, "the deposed leader to reconnect")
    time.sleep(20)
    print(f"20 s after the partition, the deposed leader has {len(deposed.values)} of {len(leader.values)} values")
    return deposed.values != leader.values


def await_leader(replicas):
    return wait_until(lambda: [replica for replica in replicas if replica._isLeader()], "a leader")[0]


def wait_until(condition, description):
    deadline = time.monotonic() + 60
    while not (result := condition()):
        require(time.monotonic() < deadline, f"timed out waiting for {description}")
        time.sleep(0.05)
    return result


def require(condition, failure):
    if not condition:
        raise RuntimeError(failure)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--control", action="store_true")
    options = parser.parse_args()
    try:
        has_defect = reproduce()
    except Exception as error:
        print(f"SET-UP FAILED: {type(error).__name__}: {error}", file=sys.stderr)
        sys.exit(2)
    print("DEFECT" if has_defect else "NO DEFECT")
    sys.exit(1 if has_defect else 0)

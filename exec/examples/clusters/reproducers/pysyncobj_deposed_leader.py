#!/usr/bin/env python3
"""PySyncObj: a partition alone loses acknowledged writes.

Versions  0.3.17.
Promise   A replicated call that reports SUCCESS is committed, so every replica applies it.
Observed  A deposed leader reports SUCCESS for three writes, which no replica has afterwards.
Cause     SyncObj.__onMessageReceived adopts the leader's commit index from every part of a snapshot. Until the last
          part arrives, a deposed leader still has its own log. It therefore applies and acknowledges its uncommitted
          entries, which the snapshot then replaces.
Remedy    Return without changing the commit index if setTransmissionData reports an incomplete snapshot.
          With this change, 0 of 2 runs failed.
Control   Takes no snapshot, so the deposed leader receives log entries.

    pip install pysyncobj==0.3.17
    ./pysyncobj_deposed_leader.py [--control]

The three replicas run in this process, and write no files.
Exit code: 1 if the defect occurs, 0 if it does not, and 2 if the set-up fails.
"""

import argparse
import functools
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
    acknowledged = []

    def record(key, _result, error):
        if error == pysyncobj.FAIL_REASON.SUCCESS:
            acknowledged.append(key)

    log_size = deposed._getRaftLogSize()
    for key in ("old-1", "old-2", "old-3"):
        deposed.put(key, b"", callback=functools.partial(record, key))
    wait_until(lambda: deposed._getRaftLogSize() == log_size + 3, "the isolated leader to append the writes")

    majority = [replica for replica in replicas if replica is not deposed]
    leader = await_leader(majority)
    # The snapshot must be too large to arrive within one tick.
    for number in range(20):
        leader.put(f"new-{number}", os.urandom(30_000), sync=True, timeout=30)
    wait_until(lambda: majority[0].values == majority[1].values, "the majority to apply its writes")
    if not options.control:
        # Both compact their logs, because either may be the leader when the partition ends.
        for replica in majority:
            replica.forceLogCompaction()
        wait_until(lambda: all(replica._getRaftLogSize() < 10 for replica in majority), "the snapshots")

    isolated.clear()
    wait_until(lambda: deposed.values == leader.values, "the deposed leader to catch up")
    lost = [key for key in acknowledged if all(key not in replica.values for replica in replicas)]
    print(f"acknowledged, but on no replica: {lost}")
    return bool(lost)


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

"""Usage: nats_lost_messages.py PATH_OF_NATS_SERVER power-cut|corruption [--control]

Shows two ways in which NATS 2.15.1 drops acknowledged messages, despite `sync_interval: always`.
We have not reported them. Exits with 1 if messages are missing.

power-cut   A power cut during an append can leave zeros at the end of a block. If index.db dates from when the block
            was empty, its "last checksum" is zero too, so `recoverFullState` accepts it, and keeps the zeros.
            The replica then drops a later message. The control leaves other bytes than zeros.
corruption  A replica whose block was truncated after a clean stop is not repaired, and can become the leader.
            Jepsen has reported this class as issue 7549. The control leaves the block intact.
"""

import contextlib
import json
import os
import pathlib
import signal
import socket
import subprocess
import sys
import tempfile
import time

NO_MESSAGE_FOUND = 10037
servers = {}


def start(id):
    pathlib.Path(f"s{id}.conf").write_text(f"""
        server_name: s{id}
        listen: 127.0.0.1:1422{id}
        jetstream {{ store_dir: s{id}, sync_interval: always }}
        cluster {{ name: test, listen: 127.0.0.1:1622{id}, routes: ["nats://127.0.0.1:16221", "nats://127.0.0.1:16222"] }}
    """)
    servers[id] = subprocess.Popen([BINARY, "-c", f"s{id}.conf", "-l", f"s{id}.log"])


def stop(id, signal_number):
    servers[id].send_signal(signal_number)
    servers[id].wait()


def request(subject, **body):
    """Returns JetStream's response. Retries for about a minute."""
    text = json.dumps(body)
    for _ in range(30):
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", 14222), 2) as server:
            server.sendall(f"CONNECT {{}}\r\nSUB reply 1\r\nPUB {subject} reply {len(text)}\r\n{text}\r\n".encode())
            response = json.loads(next(line for line in server.makefile() if line.startswith("{")))
            if "error" not in response or response["error"]["err_code"] == NO_MESSAGE_FOUND:
                return response
        time.sleep(1)
    raise TimeoutError(subject)


def make_leader(id):
    while request("$JS.API.STREAM.INFO.log")["cluster"].get("leader") != f"s{id}":
        request("$JS.API.STREAM.LEADER.STEPDOWN.log", placement=dict(preferred=f"s{id}"))
        time.sleep(2)


def publish():
    """Publishes ten messages, lets the followers store them, and returns their sequence numbers."""
    sequences = [request("log", number=number)["seq"] for number in range(10)]
    time.sleep(2)
    return sequences


def main(defect, control):
    for id in (1, 2, 3):
        start(id)
    request("$JS.API.STREAM.CREATE.log", name="log", num_replicas=3)
    time.sleep(1)
    # A clean stop writes index.db, as a running server does every two minutes.
    stop(1, signal.SIGTERM)
    start(1)
    make_leader(1)
    acknowledged = publish()

    block = pathlib.Path("s1/jetstream/$G/streams/log/msgs/1.blk")
    if defect == "power-cut":
        stop(1, signal.SIGKILL)
        with block.open("ab") as file:
            file.write((b"\1" if control else b"\0") * 40)
    else:
        stop(1, signal.SIGTERM)
        if not control:
            os.truncate(block, block.stat().st_size // 2)
    start(1)
    time.sleep(10)
    make_leader(2)
    acknowledged += publish()

    missing = {}
    for id in (1, 2, 3):
        make_leader(id)
        missing[f"s{id}"] = [seq for seq in acknowledged if "error" in request("$JS.API.STREAM.MSG.GET.log", seq=seq)]
    print(f"of {len(acknowledged)} acknowledged messages, these are missing: {missing}")
    return 1 if any(missing.values()) else 0


if __name__ == "__main__":
    if sys.argv[2:3] not in (["power-cut"], ["corruption"]):
        sys.exit(__doc__)
    BINARY = os.path.abspath(sys.argv[1])
    os.chdir(tempfile.mkdtemp(prefix="nats-"))
    print(f"the data and the logs are in {os.getcwd()}")
    try:
        sys.exit(main(sys.argv[2], "--control" in sys.argv))
    finally:
        for id in servers:
            stop(id, signal.SIGKILL)

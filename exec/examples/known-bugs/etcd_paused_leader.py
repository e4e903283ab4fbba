"""Usage: etcd_paused_leader.py PATH_OF_ETCD

Shows, without the simulator, that a leader which resumes after SIGSTOP can revoke a lease that its
successor has just renewed. This is a race, so the script tries for about four minutes. Exits with 1
if a live lease was revoked.
"""

import contextlib
import json
import signal
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

MEMBERS = range(3)
ATTEMPTS = 30
TTL_S = 3
PAUSE_S = 6


def client_url(member):
    return f"http://127.0.0.1:{28600 + member}"


def peer_url(member):
    return f"http://127.0.0.1:{28610 + member}"


def start(binary, directory, member):
    flags = {
        "name": f"s{member}",
        "data-dir": f"{directory}/{member}",
        "listen-client-urls": client_url(member),
        "advertise-client-urls": client_url(member),
        "listen-peer-urls": peer_url(member),
        "initial-advertise-peer-urls": peer_url(member),
        "initial-cluster": ",".join(f"s{other}={peer_url(other)}" for other in MEMBERS),
    }
    arguments = [f"--{name}={value}" for name, value in flags.items()]
    return subprocess.Popen([binary, *arguments], stderr=subprocess.DEVNULL)


def call(member, method, timeout_s=5, **body):
    url = f"{client_url(member)}/v3/{method}"
    with urllib.request.urlopen(url, json.dumps(body).encode(), timeout_s) as response:
        return json.load(response)


def find_leader():
    for _ in range(30):
        time.sleep(1)
        for member in MEMBERS:
            with contextlib.suppress(OSError):
                status = call(member, "maintenance/status")
                if status.get("leader") == status["header"]["member_id"]:
                    return member
    raise TimeoutError("the cluster has no leader")


def pause_leader(servers):
    """Renews a lease during a pause. If it is lost, returns the seconds since its last renewal."""
    leader = find_leader()
    follower = (leader + 1) % len(MEMBERS)
    renewed = time.monotonic()
    lease = call(follower, "lease/grant", TTL=TTL_S)["ID"]
    time.sleep(0.2)
    servers[leader].send_signal(signal.SIGSTOP)
    threading.Timer(PAUSE_S, servers[leader].send_signal, [signal.SIGCONT]).start()
    end = time.monotonic() + PAUSE_S + 1
    while (sent := time.monotonic()) < end:
        with contextlib.suppress(OSError):
            if result := call(follower, "lease/keepalive", timeout_s=0.5, ID=lease).get("result"):
                if "TTL" not in result:
                    return time.monotonic() - renewed
                renewed = sent
        time.sleep(0.3)
    return None


def main(binary):
    with tempfile.TemporaryDirectory() as directory:
        servers = [start(binary, directory, member) for member in MEMBERS]
        try:
            for attempt in range(1, ATTEMPTS + 1):
                age_s = pause_leader(servers)
                if age_s is not None and age_s < TTL_S:
                    print(f"attempt {attempt}: a lease of {TTL_S} s was revoked {age_s:.1f} s after its renewal")
                    return 1
        finally:
            for server in servers:
                server.kill()
                server.wait()
    print("no live lease was revoked")
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]) if len(sys.argv) == 2 else __doc__)

"""Records the recipes of kazoo and Curator with `zkcli proxy` while leaders are killed, and checks the history.

ZKCLI selects the zkcli binary (default: the one beside the server), and zkcheck must be beside it.
"""

import collections
import concurrent.futures
import contextlib
import json
import os
import pathlib
import re
import subprocess
import threading

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, SessionExpiredError

from .ensemble import GAMEKEEPER, SPARE, wait_until
from .java import CURATOR_JARS, JAVA, QUICK_JVM, classpath

ZKCLI = pathlib.Path(os.environ.get("ZKCLI", GAMEKEEPER.with_name("zkcli")))
SOURCE = pathlib.Path(__file__).with_name("Recipes.java")
KAZOO_CLIENTS, CURATOR_CLIENTS = 5, 4
KILLS = 3
# How often each client must complete each recipe before the first kill, and after every kill.
ROUNDS = 20


class Proxy:
    """A `zkcli proxy --exclusive` with a port for each server. It is killed at the end of a `with` block."""

    def __init__(self, ensemble):
        self.history, self.log_file = ensemble.directory / "history.jsonl", ensemble.directory / "proxy.log"
        self.routes = {f"127.0.0.1:{SPARE + server.id}": server.address for server in ensemble.servers}
        self.connect_string = ",".join(self.routes)
        command = [ZKCLI, "proxy", "--exclusive", "--service=gamekeeper", "--out", self.history]
        command += [f"--listen={address}={server}" for address, server in self.routes.items()]
        with open(self.log_file, "w") as log:
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def is_listening(self):
        assert self.process.poll() is None, self.log_file.read_text()
        return self.log_file.read_text().count("forwards to") == len(self.routes)

    def stop(self):
        """Ends the recording, and returns the proxy's summary."""
        self.process.terminate()
        summary, _ = self.process.communicate()
        assert self.process.returncode == 0, self.log_file.read_text()
        return summary.strip()


def use_lock(client):
    with client.Lock("/kazoo/lock"):
        return True


def use_semaphore(client):
    with client.Semaphore("/kazoo/semaphore", max_leases=2):
        return True


def use_counter(client):
    counter = client.Counter("/kazoo/counter")
    counter += 1
    return True


def use_queue(client):
    queue = client.LockingQueue("/kazoo/queue")
    queue.put(b"job")
    return queue.get(timeout=1) == b"job" and queue.consume()


def use_party(client):
    name = threading.current_thread().name
    party = client.Party("/kazoo/party", name)
    party.join()
    members = list(party)
    return party.leave() and name in members


# Each function uses one recipe once, and returns whether it succeeded.
KAZOO_RECIPES = [use_lock, use_semaphore, use_counter, use_queue, use_party]


class KazooClients:
    """Threads that use kazoo's recipes until `stop`, or the end of a `with` block."""

    def __init__(self, connect_string):
        self.stopping, self.sessions = threading.Event(), set()
        self.successes = {(n, recipe.__name__): 0 for n in range(KAZOO_CLIENTS) for recipe in KAZOO_RECIPES}
        retry = {"max_tries": -1, "max_delay": 0.5}
        self.clients = [
            KazooClient(connect_string, timeout=15, connection_retry=retry, command_retry=retry)
            for _ in range(KAZOO_CLIENTS)
        ]
        pool = concurrent.futures.ThreadPoolExecutor(KAZOO_CLIENTS)
        self.workers = [pool.submit(self._work, number, client) for number, client in enumerate(self.clients)]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for client in self.clients:
            client.stop()

    def _work(self, number, client):
        client.start(timeout=180)
        while not self.stopping.wait(0.05):
            for recipe in KAZOO_RECIPES:
                # LockingQueue is the only recipe that does not retry every request.
                with contextlib.suppress(ConnectionLoss, SessionExpiredError):
                    self.successes[number, recipe.__name__] += recipe(client)
                if session := client.client_id:
                    self.sessions.add(session[0])

    def count_successes(self):
        """Returns how often each client has completed each recipe, or raises a client's error."""
        for worker in self.workers:
            if worker.done():
                worker.result()
        return dict(self.successes)

    def stop(self):
        """Lets the clients finish their rounds, and returns their session ids."""
        self.stopping.set()
        for worker in self.workers:
            worker.result()
        return self.sessions


class CuratorClients:
    """The clients of Recipes.java. They are killed at the end of a `with` block."""

    def __init__(self, connect_string, log_file):
        self.log_file = log_file
        # Curator would otherwise replace the proxy's addresses with those of the servers.
        java = [JAVA, *QUICK_JVM, "-Xmx256m", "-DfixedServers=true", "-cp", classpath(*CURATOR_JARS)]
        with open(log_file, "w") as log:
            command = [*java, SOURCE, connect_string, "1"]
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def count_successes(self):
        """Returns how often each client has completed all its recipes."""
        assert self.process.poll() is None, self.log_file.read_text()[-4000:]
        rounds = collections.Counter(re.findall(r"^round (\d+) ", self.log_file.read_text(), re.MULTILINE))
        return {(n, "Curator"): rounds[str(n)] for n in range(CURATOR_CLIENTS)}

    def stop(self):
        """Lets the clients finish their rounds and their final checks, and returns their session ids."""
        self.process.communicate()
        output = self.log_file.read_text()
        assert self.process.returncode == 0, output[-4000:]
        return {int(session, 16) for session in re.findall(r"^round \d+ (\w+)", output, re.MULTILINE)}


def wait_for_progress(*groups):
    """Waits until every client of the groups has completed each of its recipes ROUNDS more times."""
    for group, before in [(group, group.count_successes()) for group in groups]:
        for key, count in before.items():
            event = "client {} to make progress in {}".format(*key)
            wait_until(lambda: group.count_successes()[key] >= count + ROUNDS, event, interval=0.2)


def check(history):
    """Returns zkcheck's result for the history."""
    command = [ZKCLI.with_name("zkcheck"), "--strict", "--json", history]
    return json.loads(subprocess.run(command, stdout=subprocess.PIPE).stdout)


def alter_last_read(records):
    """Changes the data of the last read that returned a number. The length stays, so that it matches the Stat."""
    read = next(record for record in reversed(records) if record.get("reply") == "data" and is_number(record["value"]))
    read["value"] = read["value"][:-1] + str((int(read["value"][-1]) + 1) % 10)


def is_number(value):
    return isinstance(value, str) and value.isdigit()


@pytest.mark.skipif(os.environ["ZOOKEEPER_CLUSTER_SIZE"] != "3", reason="runs in only one suite")
def test_history_of_recipes_is_valid_while_leaders_are_killed(ensemble, tmp_path):
    ensemble.bootstrap(3)
    with Proxy(ensemble) as proxy:
        wait_until(proxy.is_listening, "the proxy to listen")
        with (
            CuratorClients(proxy.connect_string, tmp_path / "curator.log") as curator,
            KazooClients(proxy.connect_string) as kazoo,
        ):
            wait_for_progress(curator, kazoo)
            for _ in range(KILLS):
                wait_until(lambda: any(server.is_leader() for server in ensemble.servers), "a leader")
                leader = ensemble.leader_last()[-1]
                leader.kill()
                wait_for_progress(curator, kazoo)
                leader.start().wait_until_ready()
            sessions = kazoo.stop() | curator.stop()
        summary = proxy.stop()

    assert summary.endswith("not recorded: 0 requests, watches of 0 sessions; no other client changed the tree")
    records = [json.loads(line) for line in proxy.history.read_text().splitlines()]
    recorded = {int(record["session"], 16) for record in records if record["type"] == "invoke"}
    assert len(sessions) >= KAZOO_CLIENTS + CURATOR_CLIENTS and sessions <= recorded

    result = check(proxy.history)
    print(summary, result, sep="\n")
    assert result["verdict"] == "valid" and result["world"] == "closed", result

    alter_last_read(records)
    altered = tmp_path / "altered.jsonl"
    altered.write_text("".join(f"{json.dumps(record)}\n" for record in records))
    result = check(altered)
    print(result)
    assert result["verdict"] == "invalid", result

"""Tests whether a replicated system keeps the values that it has acknowledged.

  setup   creates the stream or table, before the faults
  run     appends, removes and receives unique values, and administers the cluster, during the faults
  check   restores the membership, writes again, reads every replica, and drains the subscription

The workload only records a history, which the model `log` judges. README.md describes the adapters.
"""

import argparse
import contextlib
import importlib
import itertools
import json
import os
import random
import sys
import threading
import time

PROMISES = {"durable", "ordered", "committed-reads"}
ADMINISTRATION = ["lead", "compact", "reconfigure"]
OPTIONAL_STEPS = ["read", "remove", "receive", *ADMINISTRATION]
SUBSCRIBER = "subscriber"


def emit(line):
    """Prints a line with one system call, so that no other thread splits it."""
    os.write(1, f"{line}\n".encode())


def report(assert_type, condition, message, **details):
    """Prints an assertion, `always` or `sometimes`, in the format of the Antithesis SDKs."""
    fields = dict(assert_type=assert_type, condition=condition, message=message, details=details)
    emit(json.dumps({"antithesis_assert": fields}))


def encode(value, size):
    """Returns the text that stores the integer `value`, with about `size` bytes of random padding."""
    return f"{value}:{size}:{random.Random(value).randbytes(size // 2).hex()}"


def decode(text):
    """Returns the value in `text`. For a corrupt text, returns a string, which was never appended."""
    with contextlib.suppress(ValueError):
        value, size = map(int, text.split(":")[:2])
        if size < len(text) and text == encode(value, size):
            return value
    return f"corrupt {text[:40]}"


class Log:
    """Performs operations through an adapter's clients, records them, and tracks what they have shown."""

    def __init__(self, adapter):
        self.adapter = adapter
        self.errors = (OSError, *getattr(adapter, "ERRORS", ()))
        self.last_value = 0
        self.committed = set()
        self.maybe_removed = set()
        self.removed = set()
        self.received = set()
        self.received_position = None

    def promises(self, name):
        return name in self.adapter.PROMISES

    def supports(self, step):
        # A read or a delivery commits a value, so it would hold the system to more than it promises.
        if step in ("read", "receive") and not self.promises("durable"):
            return False
        return self.promises("committed-reads") if step == "read" else hasattr(self.adapter.Client, step)

    def connect(self, host):
        return contextlib.closing(self.adapter.Client(host))

    def required(self):
        """Returns the values that every replica and the subscriber must have in the end."""
        return self.committed - self.maybe_removed

    def append(self, client, value, size):
        """Returns the position of the new value."""
        with self.operation("append", value):
            position = client.append(value, encode(value, size))
        self.complete_write("append", self.entry(position, value))
        return position

    def remove(self, client, position, value):
        with self.operation("remove", value):
            client.remove(position, value)
        self.complete_write("remove", value)

    def scan(self, client):
        """Returns the entries of the client's replica, without recording them."""
        entries = [self.entry(position, decode(text)) for position, text in client.scan()]
        return sorted(entries, key=position_of if self.promises("ordered") else str)

    def read(self, client, f, replica):
        with self.operation(f, replica):
            entries = self.scan(client)
        self.record("ok", f, entries)
        return entries

    def poll(self, client, f):
        with self.operation(f, SUBSCRIBER):
            messages = list(client.receive(self.received_position))
        self.record("ok", f, [self.entry(position, decode(text)) for position, text in messages])
        # Only now, because this process may be stopped at any time, and nothing acknowledged is redelivered.
        if hasattr(client, "acknowledge"):
            client.acknowledge()

    def entry(self, position, value):
        return [position, value] if self.promises("ordered") and position is not None else value

    @contextlib.contextmanager
    def operation(self, f, argument):
        """Records an invocation and, if the body raises an error, that its outcome is unknown."""
        self.record("invoke", f, argument)
        try:
            yield
        except self.errors as error:
            self.record("info", f, argument, error=repr(error)[:200])
            raise

    def complete_write(self, f, result):
        if self.promises("durable"):
            self.record("ok", f, result)
        else:
            self.record("info", f, value_of(result), error="acknowledged, but the system may lose it")

    def record(self, type, f, value, **more):
        event = dict(process=threading.current_thread().name, type=type, f=f, value=value, **more)
        emit(json.dumps(event))
        self.track(event)

    def track(self, event):
        value = event.get("value")
        match event["type"], event["f"]:
            case "invoke", "append":
                self.last_value = max(self.last_value, value)
            case "ok", "append":
                self.committed.add(value_of(value))
            case "invoke", "remove":
                self.maybe_removed.add(value)
            case "ok", "remove":
                self.removed.add(value)
            case "ok", "read" | "final-read":
                self.committed.update(map(value_of, value))
            case "ok", "poll" | "final-poll" if value:
                self.committed.update(map(value_of, value))
                self.received.update(map(value_of, value))
                self.received_position = position_of(value[-1])


def position_of(entry):
    return entry[0] if isinstance(entry, list) else None


def value_of(entry):
    return entry[1] if isinstance(entry, list) else entry


class Traffic:
    """The clients during the faults.

    Each seed omits some steps, because one step often repairs or prevents what another would break. See
    "Swarm Testing" (Groce et al., ISSTA 2012).
    """

    def __init__(self, log, options):
        self.log = log
        self.options = options
        self.steps = [step for step in options.steps if random.random() < 2 / 3]
        if "SIM_CHECKS_FAILOVER" in os.environ and "reconfigure" in self.steps:
            # A cluster that is left with two voters tolerates no failure.
            self.steps.remove("reconfigure")
        self.max_size = options.max_size // random.choice([1, 2, 32, 1024])
        self.max_burst = random.choice([1, 5, 20])
        # With a ratio above 1, the log is often empty, as a work queue is.
        self.removals_per_append = random.choice([0.1, 0.5, 2])
        self.faults_end = time.monotonic() + float(os.environ.get("SIM_FAULTS_END_MS", "inf")) / 1000
        self.values = itertools.count(1)
        self.removable = []

    def run(self):
        emit(f"max_size={self.max_size} max_burst={self.max_burst} steps={self.steps}")
        pause = self.options.pause
        # Half of the appends come from writers that stay with one server, so that a deposed leader gets requests.
        for host in self.options.servers:
            self.start(f"writer-{host}", self.append, 2 * pause * len(self.options.servers), [host])
        self.start("bursts", self.append_burst, pause * (1 + self.max_burst))
        if "remove" in self.steps:
            self.start("remover", self.remove, pause / self.removals_per_append)
        if "receive" in self.steps:
            self.start(SUBSCRIBER, lambda client: self.log.poll(client, "poll"), 5 * pause)
        if "read" in self.steps:
            self.start("reader", lambda client: self.log.read(client, "read", None), 30 * pause)
        self.administer(10 * pause)
        threading.Event().wait()

    def start(self, name, step, mean_pause, hosts=None):
        arguments = (step, mean_pause, hosts or self.options.servers)
        threading.Thread(name=name, target=self.repeat, args=arguments, daemon=True).start()

    def repeat(self, step, mean_pause, hosts):
        """Repeats `step` forever, and reconnects to one of `hosts` after each error."""
        while True:
            time.sleep(random.uniform(1, 5) * self.options.pause)
            with contextlib.suppress(*self.log.errors), self.log.connect(random.choice(hosts)) as client:
                while True:
                    step(client)
                    time.sleep(random.expovariate(1 / mean_pause))

    def append(self, client):
        value = next(self.values)
        position = self.log.append(client, value, random.randint(0, self.max_size))
        self.removable.append((position, value))

    def append_burst(self, client):
        for _ in range(random.randint(1, self.max_burst)):
            self.append(client)

    def remove(self, client):
        if self.removable:
            # Stores have separate code for removing their oldest and their newest entry.
            index = random.choice([0, -1, random.randrange(len(self.removable))])
            self.log.remove(client, *self.removable.pop(index))

    def administer(self, mean_pause):
        """Performs one administrative step at a time, until the faults end."""
        steps = [step for step in self.steps if step in ADMINISTRATION]
        while steps:
            time.sleep(random.expovariate(1 / mean_pause))
            if time.monotonic() > self.faults_end:
                return
            step = random.choice(steps)
            host = random.choice(self.options.servers)
            emit(f"{step} at {host} begins")
            try:
                with self.log.connect(host) as client:
                    emit(f"{step} at {host} returned {getattr(client, step)()}")
                report("sometimes", True, f"{step} succeeds")
            except self.log.errors as error:
                emit(f"{step} at {host} failed: {error!r}")
                report("sometimes", False, f"{step} succeeds")


class Operator:
    """Prepares the cluster before the faults, and records its final state after them."""

    def __init__(self, log, options):
        self.log = log
        self.options = options

    def setup(self):
        self.require("the set-up succeeds", lambda client: client.setup())

    def check(self):
        with open(os.environ["SIM_HISTORY"]) as history:
            for line in history:
                self.log.track(json.loads(line))
        self.restore()
        self.require("writes succeed again", lambda client: self.log.append(client, self.log.last_value + 1, 0))

        hosts = self.options.servers
        if self.options.may_be_down or not self.log.promises("durable"):
            # The model holds the system to every recorded read. First let the cluster settle which replicas
            # and values survive.
            hosts = self.converge(hosts, self.options.may_be_down, lambda client, _: self.log.scan(client))
        self.converge(hosts, 0, lambda client, host: self.log.read(client, "final-read", host))

        if "receive" in self.options.steps:
            self.drain()

    def restore(self):
        if "reconfigure" in self.options.steps:
            self.require("the membership can be restored", lambda client: client.restore())

    def attempts(self):
        """Yields with exponential backoff, until the patience is exhausted."""
        deadline = time.monotonic() + self.options.patience
        pause = 0.25
        yield
        while time.monotonic() < deadline:
            time.sleep(pause)
            pause = min(2 * pause, self.options.patience / 4)
            yield

    def require(self, message, step):
        """Fails the run with `message`, unless `step` eventually succeeds on some server."""
        errors = {}
        for _ in self.attempts():
            for host in self.options.servers:
                try:
                    with self.log.connect(host) as client:
                        step(client)
                    return
                except self.log.errors as error:
                    errors[host] = repr(error)
        fail(message, errors)

    def converge(self, hosts, may_be_down, read):
        """Reads the replicas until they are complete and equal, or until the patience is exhausted.

        Returns the hosts that responded in the last round, and fails the run if too few did.
        """
        for _ in self.attempts():
            replicas = {}
            errors = {}
            for host in hosts:
                try:
                    with self.log.connect(host) as client:
                        replicas[host] = set(map(value_of, read(client, host)))
                except self.log.errors as error:
                    errors[host] = repr(error)
            expected = self.log.required().union(*replicas.values()) - self.log.removed
            if not errors and all(values == expected for values in replicas.values()):
                break
            if errors:
                # A reconfiguration that timed out may have removed a replica only now.
                self.restore()
        if len(errors) > may_be_down:
            fail("every replica is readable", errors)
        return list(replicas)

    def drain(self):
        for _ in self.attempts():
            self.require("the subscription works again", self.poll_while_progressing)
            if self.log.required() <= self.log.received:
                return

    def poll_while_progressing(self, client):
        while True:
            before = len(self.log.received)
            self.log.poll(client, "final-poll")
            if len(self.log.received) == before:
                return


def fail(message, errors):
    report("always", False, message, **errors)
    sys.exit(1)


def crash(failure):
    """Fails the run after an uncaught exception in a thread, which would otherwise just stop working."""
    threading.__excepthook__(failure)
    os._exit(1)


def parse_options():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    add = parser.add_argument
    add("adapter", help="a module in adapters/")
    add("phase", choices=["setup", "run", "check"])
    add("--servers", default=os.environ.get("SIM_SERVERS"), help="the replicas, as in s1,s2 (default: all servers)")
    add("--without", action="append", default=[], choices=OPTIONAL_STEPS, help="omit this step")
    add("--pause", type=float, default=0.1, help="run: the mean seconds between appends (default: %(default)s)")
    add("--max-size", type=int, default=32768, help="run: the largest padding in bytes (default: %(default)s)")
    add("--patience", type=float, default=60, help="check: the seconds for each stage (default: %(default)s)")
    add("--may-be-down", type=int, default=0, help="check: tolerate this many unreadable replicas (default: 0)")
    options = parser.parse_args()
    if not options.servers:
        parser.error("--servers is required outside the simulator")
    options.servers = options.servers.split(",")
    return options


def main():
    options = parse_options()
    sys.path.insert(1, os.path.join(sys.path[0], "deps", "python"))
    adapter = importlib.import_module(f"adapters.{options.adapter}")
    if unknown := set(adapter.PROMISES) - PROMISES:
        sys.exit(f"{adapter.__file__}: unknown promises {sorted(unknown)}; choose from {sorted(PROMISES)}")
    log = Log(adapter)
    options.steps = [step for step in OPTIONAL_STEPS if log.supports(step) and step not in options.without]
    threading.excepthook = crash

    if options.phase == "setup":
        Operator(log, options).setup()
    elif options.phase == "run":
        Traffic(log, options).run()
    else:
        Operator(log, options).check()


if __name__ == "__main__":
    main()

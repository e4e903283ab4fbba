"""Generates the histories of correct objects, in the JSON format of `histcheck`."""

import json
import random
from collections import defaultdict, deque
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

Event = dict[str, Any]


class Refused(Exception):
    """The operation fails, and has no effect."""


class Object(Protocol):
    def choose(self, rng: random.Random, number: int, process: int) -> Event:
        """Returns the `f`, `value` and `key` of the next invocation. `number` is unique."""

    def apply(self, op: Event) -> Any:
        """Performs an operation, and returns the `value` of its completion."""

    def finish(self) -> list[Event]:
        """Returns the operations that end a test."""
        return []


@dataclass
class Register(Object):
    value: int | None = None

    def choose(self, rng: random.Random, number: int, process: int) -> Event:
        return rng.choice([{"f": "read", "value": None}, {"f": "write", "value": number}])

    def apply(self, op: Event) -> Any:
        if op["f"] == "write":
            self.value = op["value"]
        return self.value


@dataclass
class Strings(Object):
    values: dict[str, str] = field(default_factory=lambda: defaultdict(str))

    def choose(self, rng: random.Random, number: int, process: int) -> Event:
        f = rng.choice(["get", "get", "put", "append"])
        return {"f": f, "key": str(rng.randrange(10)), "value": None if f == "get" else f"{number} "}

    def apply(self, op: Event) -> Any:
        if op["f"] == "get":
            return self.values[op["key"]]
        self.values[op["key"]] = (self.values[op["key"]] if op["f"] == "append" else "") + op["value"]
        return op["value"]


@dataclass
class Mutex(Object):
    holder: int | None = None

    def choose(self, rng: random.Random, number: int, process: int) -> Event:
        return {"f": "release" if self.holder == process else "acquire", "value": None}

    def apply(self, op: Event) -> Any:
        if op["f"] == "acquire" and self.holder is not None:
            raise Refused
        self.holder = op["process"] if op["f"] == "acquire" else None


@dataclass
class Counter(Object):
    write: str = "add"
    total: int = 0

    def choose(self, rng: random.Random, number: int, process: int) -> Event:
        amount = rng.randint(1, 5) if self.write == "add" else 1
        return rng.choice([{"f": "read", "value": None}, {"f": self.write, "value": amount}])

    def apply(self, op: Event) -> Any:
        self.total += op["value"] or 0
        return op["value"] if op["f"] == "add" else self.total


@dataclass
class Set(Object):
    read_share: float = 0.4
    members: set[int] = field(default_factory=set)

    def choose(self, rng: random.Random, number: int, process: int) -> Event:
        if rng.random() < self.read_share:
            return {"f": "contains", "value": rng.randint(0, number)}
        return {"f": "add", "value": number}

    def apply(self, op: Event) -> Any:
        if op["f"] == "contains":
            return op["value"] in self.members
        if op["f"] == "read":
            return list(self.members)
        self.members.add(op["value"])
        return op["value"]

    def finish(self) -> list[Event]:
        return [{"f": "read", "value": None}] if self.read_share == 0 else []


@dataclass
class Queue(Object):
    items: deque[int] = field(default_factory=deque)

    def choose(self, rng: random.Random, number: int, process: int) -> Event:
        return {"f": "enqueue", "value": number} if rng.random() < 0.6 else {"f": "dequeue", "value": None}

    def apply(self, op: Event) -> Any:
        if op["f"] == "drain":
            return list(self.items)
        if op["f"] == "enqueue":
            self.items.append(op["value"])
            return op["value"]
        if not self.items:
            raise Refused
        return self.items.popleft()

    def finish(self) -> list[Event]:
        return [{"f": "drain", "value": None}]


@dataclass
class Log(Object):
    entries: list[list[int]] = field(default_factory=list)

    def choose(self, rng: random.Random, number: int, process: int) -> Event:
        return {"f": "append", "value": number}

    def apply(self, op: Event) -> Any:
        if op["f"] == "final-read":
            return self.entries
        self.entries.append([len(self.entries), op["value"]])
        return self.entries[-1]

    def finish(self) -> list[Event]:
        return [{"f": "final-read", "value": "s1"}]


@dataclass
class Lists(Object):
    lists: dict[int, list[int]] = field(default_factory=lambda: defaultdict(list))

    def choose(self, rng: random.Random, number: int, process: int) -> Event:
        # As in Elle, new keys replace the old ones, so that the lists stay short.
        written, read = (number // 100 + rng.randrange(3) for _ in range(2))
        return {"f": "txn", "value": [["append", written, number], ["r", read, None]]}

    def apply(self, op: Event) -> Any:
        append, (_, read, _) = op["value"]
        self.lists[append[1]].append(append[2])
        return [append, ["r", read, list(self.lists[read])]]


def complete(target: Object, op: Event) -> Event:
    try:
        return op | {"type": "ok", "value": target.apply(op)}
    except Refused:
        return op | {"type": "fail"}


def generate(target: Object, operations: int, clients: int, timeout_share: float) -> Iterator[Event]:
    """Interleaves the invocations, effects and completions of the clients at random."""
    rng = random.Random(1)
    processes = list(range(clients))
    pending: dict[int, Event] = {}
    begun = 0
    while begun < operations or pending:
        client = rng.randrange(clients)
        event = pending.pop(client, None)
        if event is None and begun < operations:
            pending[client] = {"process": processes[client], "type": "invoke"}
            pending[client] |= target.choose(rng, begun, processes[client])
            begun += 1
            yield pending[client]
        elif event and event["type"] != "invoke":
            # After a timeout, a client continues as a new process.
            processes[client] += clients if event["type"] == "info" else 0
            yield event
        elif event and rng.random() < timeout_share:
            if rng.random() < 0.5:
                complete(target, event)
            pending[client] = event | {"type": "info"}
        elif event:
            pending[client] = complete(target, event)
    for op in target.finish():
        invocation = {"process": processes[0], "type": "invoke"} | op
        yield invocation
        yield complete(target, invocation)


def write(path: Path, events: list[Event]) -> None:
    path.write_text("".join(json.dumps(event) + "\n" for event in events))

"""Generates the inputs of the TCP comparison.

A *sequence* is what happens to one connection: in each step, a fault or a call at one of its ends.
A *round* has many sequences, which run concurrently on machines 1 and 2 and share their faults.
"""

import random
from dataclasses import dataclass

SEQUENCES = 100
# The weights of the calls. `peer.End` defines them.
CALLS = {
    "nothing": 5,
    "send": 6,
    "flood": 4,
    "drain": 5,
    "peek": 1,
    "bad_recv": 1,
    "error": 1,
    "shut_read": 1,
    "shut_write": 3,
    "shut_both": 1,
    "close": 2,
    "abort": 1,
    "send_close": 1,
    "keepalive": 2,
    "user_timeout": 1,
}
# The faults after which a machine has no sockets.
LOSSES = ["kill", "power-cut", "half-open"]
SETUP_STEPS = 3
RANDOM_STEPS = 9


@dataclass
class Fault:
    """`kind` is one of LOSSES, `heal`, `cut` for both directions, or `mute` for what `machine` sends."""

    kind: str
    machine: int


@dataclass
class Sequence:
    """`machines` maps `client` and `server` to a machine. `steps` map an end to its call."""

    machines: dict[str, int]
    steps: list[dict[str, str]]


@dataclass
class Round:
    """`faults` is indexed by step. A step with a fault has no calls."""

    seed: int
    faults: dict[int, Fault]
    sequences: list[Sequence]


def generate(seed):
    """Returns a round. Any 16 consecutive seeds combine every partition with every loss."""
    rng = random.Random(seed)
    partition = [None, "cut", "mute", "cut"][seed % 4]
    loss = [None, *LOSSES][seed // 4 % 4]
    kinds = [partition, "heal"] if partition else []
    if loss:
        kinds.insert(rng.choice([0, 1, 1, 1, 1, 2]), loss)
    steps = rng.sample(range(SETUP_STEPS + 1, SETUP_STEPS + RANDOM_STEPS), len(kinds))
    faults = {step: Fault(kind, rng.choice([1, 2])) for step, kind in zip(sorted(steps), kinds)}
    return Round(seed, faults, [generate_sequence(rng, faults) for _ in range(SEQUENCES)])


def generate_sequence(rng, faults):
    """Returns a sequence. Some stay within one machine, and some connections are never accepted."""
    client = rng.choice([1, 2])
    server = client if rng.random() < 0.15 else 3 - client
    steps = [{"server": "listen"}, {"client": "connect"}]
    steps.append({"server": "accept"} if rng.random() < 0.93 else {})
    for step in range(SETUP_STEPS, SETUP_STEPS + RANDOM_STEPS):
        [call] = rng.choices(list(CALLS), list(CALLS.values()))
        is_idle = step in faults or call == "nothing"
        steps.append({} if is_idle else {rng.choice(["client", "server"]): call})
    steps += [{"client": "drain"}, {"server": "drain"}]
    return Sequence({"client": client, "server": server}, steps)

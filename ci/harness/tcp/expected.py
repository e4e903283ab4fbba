"""The known differences between TCP in sim-exec and on Linux.

A rule has regular expressions for the events that cause a difference, as compare.py prints them, and
a condition on the two results. The rest of a sequence is not compared after its first difference.
"""

import re
from collections.abc import Callable
from typing import NamedTuple


class Rule(NamedTuple):
    reason: str
    # All of these must occur in the history.
    patterns: list[str]
    # Receives the words of Linux's result and of the model's, such as {"EOF", "all"} or {"IN", "ERR"}.
    allows: Callable[[set[str], set[str]], bool]


def delivers_more(linux, model):
    """True if the model has delivered data or the end of the stream that Linux has not."""
    more = model - linux
    return bool(more) and more <= {"IN", "RDHUP", "HUP", "EOF", "all", "data", "EFAULT", "EPIPE", "ENOTCONN"}


def omits_error(linux, model):
    return "ERR" in linux - model


def omits_error_while_readable(linux, model):
    return omits_error(linux, model) and "IN" in model


def adds_reset(linux, model):
    return bool((model - linux) & {"ERR", "ECONNRESET"})


# The rest of a partition, up to some event.
UNHEALED = r"(?: (?!heal)\S+)*? "
CLOSE = r"(close|send_close|kill)"

RULES = [
    Rule(
        "Within a machine, a connection has no send buffer in which data or a FIN could wait or be lost.",
        [r"^local .*they:flood"],
        delivers_more,
    ),
    Rule(
        "Within a machine, TCP_USER_TIMEOUT does not limit the wait for a reader.",
        [r"^local", r"(\w+):flood.* \1:user_timeout|(\w+):user_timeout.* \2:flood"],
        omits_error,
    ),
    Rule(
        "Without congestion control, a sender continues while a one-way partition drops its acknowledgements.",
        [rf"we:mute{UNHEALED}(they:(send|flood|shut_|close|kill)|we:drain)"],
        delivers_more,
    ),
    Rule(
        "A partition holds packets, which may arrive after their sender has lost the connection.",
        [rf"( cut|they:mute){UNHEALED}they:(power-cut|half-open|abort).* heal"],
        delivers_more,
    ),
    Rule(
        "After a partition, the data and the FIN of a closed socket precede its reset. On Linux, they race.",
        [rf"( cut|mute){UNHEALED}they:({CLOSE}|shut_).* heal", r"we:(send|flood)"],
        delivers_more,
    ),
    Rule(
        "The network takes over the data and the FIN of a closed socket, so no timeout or power cut loses them.",
        [rf"they:(user_timeout|keepalive).*they:{CLOSE}|they:{CLOSE}.*they:power-cut", r"they:flood| cut|mute"],
        delivers_more,
    ),
    Rule(
        "A closed socket acknowledges its peer's FIN and keepalive probes for 60 s, even after a timeout or power cut.",
        [rf"they:(user_timeout|keepalive).*they:{CLOSE}|they:{CLOSE}.*they:power-cut", r"we:(shut_|keepalive)"],
        omits_error_while_readable,
    ),
    Rule(
        "Data that Linux would have kept or lost at its sender resets a socket that is shut down in both directions.",
        [
            r"we:shut_(read|both)",
            r"we:shut_(write|both)",
            rf"they:flood|( cut|mute){UNHEALED}they:send",
            r"^local|mute|they:(power-cut|half-open|user_timeout)",
        ],
        adds_reset,
    ),
    Rule(
        "In a one-way partition, the peer's retransmissions and probes do not restart the keepalive timer.",
        [r"we:mute(?!.* heal)", r"we:keepalive", r"they:(send|flood|shut_|close|kill|keepalive)"],
        lambda linux, model: bool((model - linux) & {"ERR", "ETIMEDOUT"}),
    ),
    Rule(
        "`shutdown` fails once both streams have ended, even if the last FIN is unacknowledged.",
        [r"we:shut_(write|both).* we:shut_\w+$", r"we:flood| cut|mute"],
        lambda linux, model: (linux, model) == ({"ok"}, {"ENOTCONN"}),
    ),
]


def explain(difference):
    """Returns the reason for a difference, or None if it is unexpected."""
    history = difference.history()
    linux = set(re.findall(r"\w+", difference.linux))
    model = set(re.findall(r"\w+", difference.model))
    for rule in RULES:
        if all(re.search(pattern, history) for pattern in rule.patterns) and rule.allows(linux, model):
            return rule.reason
    return None

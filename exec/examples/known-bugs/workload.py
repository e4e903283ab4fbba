"""Prints histories and assertions from several threads."""

import json
import os
import sys
import threading


def emit(**fields):
    os.write(1, json.dumps(fields).encode() + b"\n")


def always(condition, message, **details):
    if not condition:
        emit(antithesis_assert=dict(assert_type="always", message=message, condition=False, details=details))


def reached(message):
    emit(antithesis_assert=dict(assert_type="sometimes", message=message, condition=True))


def spawn(target, *args):
    threading.Thread(target=target, args=args).start()


# An exception in any thread fails the run.
threading.excepthook = lambda failure: (sys.excepthook(*failure[:3]), os._exit(1))

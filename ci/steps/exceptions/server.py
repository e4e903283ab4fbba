"""Ends in the way that the argument names. As `peer`, it closes a connection upon its first byte."""

import logging
import socket
import sys

mode = sys.argv[1]
if mode == "peer":
    listener = socket.create_server(("", 7000))
    while True:
        with listener.accept()[0] as link:
            link.recv(1)
elif mode in ("refused", "assertion", "group"):
    try:
        socket.create_connection(("s2", 1))
    except OSError:
        try:
            assert mode == "refused"
        except AssertionError as error:
            raise ExceptionGroup("tasks", [error]) if mode == "group" else error
        raise
elif mode in ("closed", "stopped", "timeout"):
    link = socket.create_connection(("s2", 7000), 0.5 if mode == "timeout" else None)
    if mode == "closed":
        link.send(b"x")
    print(link.recv(1)[0])
elif mode == "handled":
    try:
        int("x")
    except ValueError:
        logging.exception("bad state")
        sys.exit(1)
else:
    raise ValueError("bad state")

"""Ends in the way that the argument names. As `peer`, it closes a connection upon its first byte."""

import atexit
import logging
import socket
import sys
import threading
import time
import traceback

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
    print(int(link.recv(1)))
elif mode in ("handled", "printed", "formatted"):
    try:
        int("x")
    except ValueError:
        if mode == "printed":
            traceback.print_exc()
            print("the configuration is unusable")
        elif mode == "formatted":
            logging.error(traceback.format_exc())
        else:
            logging.exception("bad state")
        sys.exit(1)
elif mode == "thread":
    threading.Thread(target=lambda: int("x")).start()
elif mode == "multiline":
    raise ValueError("bad state\nexpected apples\nfound pears")
else:
    if mode == "linger":
        threading.Thread(target=time.sleep, args=(2,)).start()
    elif mode == "atexit":
        atexit.register(print, "closing database")
    elif mode == "unterminated":
        print("working...", end="", file=sys.stderr, flush=True)
    raise ValueError("bad state")

"""Runs a scripted session of ZooKeeper's C shell against the servers that kazoo's harness starts."""

import re
import subprocess
from itertools import takewhile

from kazoo.testing import KazooTestCase

COMMANDS = """\
create /a
set /a hello
get /a
create +s /a/n-
ls /a
create +e /a/e
ls2 /a
delete /a
get /b
create /b/c
create /a
wexists /a/w
create2 /a/w
delete /a/w
delete /a/e
delete /a/n-0000000000
delete /a
delete /end
"""

# Apache ZooKeeper 3.8 gives the same output. A watch fires before the reply to the write that
# triggered it.
EXPECTED = """\
[/a]: rc = 0
	name = /a
/a: rc = 0 Stat:
	version=1	aversion=0
	ephemeralOwner = 0
/a: rc = 0
 value_len = 5
hello
Stat:
	version=1	aversion=0
	ephemeralOwner = 0
[/a/n-]: rc = 0
	name = /a/n-0000000000
/a: rc = 0
	n-0000000000
Watcher CHILD_EVENT state = CONNECTED_STATE for path /a
[/a/e]: rc = 0
	name = /a/e
/a: rc = 0
	e
	n-0000000000
	version=1	aversion=0
	ephemeralOwner = 0
/a: rc = -111
/b: rc = -101
Stat:
null
[/b/c]: rc = -101
[/a]: rc = -110
Watcher CREATED_EVENT state = CONNECTED_STATE for path /a/w
Watcher CHILD_EVENT state = CONNECTED_STATE for path /a
[/a/w]: rc = 0
	name = /a/w
	version=0	aversion=0
	ephemeralOwner = 0
/a/w: rc = 0
/a/e: rc = 0
/a/n-0000000000: rc = 0
Watcher DELETED_EVENT state = CONNECTED_STATE for path /a
/a: rc = 0
"""

# Lines of the shell's main thread. They can appear in the middle of a line of its completion thread.
MAIN_THREAD = re.compile(r"(Creating|Error) .*\n")
# Output that varies between runs.
NOISE = re.compile(r"Got a new|time = |\s*(ctime|mtime|czxid|mzxid)|\s*$")
# The names in a list of children, whose order is unspecified.
CHILDREN = re.compile(r"(?:^\t[\w-]+\n)+", re.MULTILINE)


class CShell(KazooTestCase):
    def test_scripted_session_prints_the_expected_output(self):
        command = ["/usr/lib/zookeeper/bin/cli_mt", "-h", self.hosts]
        pipes = dict(stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        with subprocess.Popen(command, **pipes) as shell:
            # A server without a leader rejects the connection, and requests sent until then would
            # be lost.
            next(line for line in shell.stderr if "CONNECTED_STATE" in line)
            shell.stdin.write(COMMANDS)
            shell.stdin.flush()
            printed = takewhile(lambda line: not line.startswith("/end:"), shell.stderr)
            lines = MAIN_THREAD.sub("", "".join(printed)).splitlines(keepends=True)
            output = "".join(line for line in lines if not NOISE.match(line))
            assert CHILDREN.sub(lambda names: "".join(sorted(names[0].splitlines(keepends=True))), output) == EXPECTED

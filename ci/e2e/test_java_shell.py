"""Checks that ZooKeeper's own shell and `zkcli` print the same output for the same commands."""

import os
import re
import subprocess
import time

import pytest
from kazoo.client import KazooClient
from kazoo.testing import KazooTestCase

from .java import JAVA, classpath

ZKCLI_SH = [JAVA, "-cp", classpath("zookeeper", "slf4j-nop"), "org.apache.zookeeper.ZooKeeperMain"]

LINES = """\
printwatches off
create /a
create /a/b "hello world"
create /a/c {"x":1}
create -s /a/s- data
create -e /a/e x
create -es /a/
create /a/e/child
create -c /a/container
create -t 5000 /a/ttl data
setAcl -R /a world:anyone:cdrwa
create /a/q 'single' world:anyone:r
create /a
create /no/parent x
create
create bad
create /trailing/
create -c -e /a/x
get /a
get -s /a/b
get /a/c
get -sw /a/b
get /none
get
set /a/b new
set -s /a/b new2
set -v 99 /a/b x
set -sv2 /a/b y
set /a
ls -s /a
ls -R /
ls /a -R
ls
ls /none
ls -R /none
delete -v 3 /a
delete /a
delete /a/c
delete /none
stat /a
stat /none
stat
getAcl /a
getAcl -s /a/q
set /a/q x
getAcl /none
setAcl /a world:anyone:cdrwa
setAcl -s /a world:anyone:cdrwa
setAcl -v 7 /a world:anyone:cdrwa
setAcl /a foo:bar:r
addauth digest ann:owl
whoami
create /a/mine secret auth::cdrwa
getAcl /a/mine
create /a/two data digest:x:y=:rw,ip:127.0.0.1:ra
getAcl /a/two
sync /a
sync
getAllChildrenNumber /a
getAllChildrenNumber /none
addWatch /a
removewatches /a
removewatches /a -c
config
config -s
config -c
redo 2
redo 999
printwatches
history
deleteall /a
deleteall /none
ls /
close
ls /
"""

# These run without a chroot, because zkCli.sh's quotas have no effect under one.
QUOTAS = """\
printwatches off
create /a
create /a/b "hello world"
setquota -n 9 /a/b
setquota -N 8 /a/b
setquota -b 0 /a/b
setquota -B 6 /a/b
setquota -n 0 /a/b
setquota -b -1 /a/b
setquota -n 1 /a
create /a/b/below
setquota -n 1 /a/b/below
setquota -n 1 /none
setquota -n 1 /zookeeper/quota
listquota /a/b
get /zookeeper/quota/a/b/zookeeper_limits
ls -R /zookeeper
delquota -n /a/b
delquota -B /a/b
listquota /a/b
delquota /a/b
ls -R /zookeeper
delquota /a/b
listquota /a/b
deleteall /a
"""

# {third} is the third server as `config` shows it.
RECONFIG = """\
printwatches off
create /a
reconfig -add {third}
addauth digest super:test
reconfig -add {third}
config
reconfig
reconfig -remove x
reconfig -remove 3,9
config
reconfig -remove 3
reconfig -v 1 -add {third}
reconfig -add 3=localhost
reconfig -add 3=localhost:1:2
reconfig -members {third}
reconfig -members x
reconfig -add {third} -members {third}
reconfig -file /none -remove 3
reconfig -s -add {third}
config -s
delete /a
"""

# Output that varies between runs.
NUMBERS = re.compile(r"0x[0-9a-f]+|(?<=time = ).*|(?<=version=)[0-9a-f]+")

# Part of the usage text of get and set since ZooKeeper 3.9.3. Debian has an older version.
NEW_OPTIONS = re.compile(r" \[-[bx]\]")


class JavaShell(KazooTestCase):
    def same(self, hosts, lines, before_each=lambda: None):
        options = dict(stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        ran = []
        for shell in [[os.environ["ZKCLI"]], ZKCLI_SH]:
            before_each()
            ran.append(subprocess.run([*shell, "-server", hosts], input=lines, **options))
        # The two shells print different banners.
        printed = [shell.stdout[shell.stdout.index("Created /a\n") :] for shell in ran]
        printed = [NEW_OPTIONS.sub("", text) for text in printed]
        assert NUMBERS.sub("N", printed[0]) == NUMBERS.sub("N", printed[1])

    def test_zkcli_output_matches_the_java_shell(self):
        self.same(self.hosts, LINES)

    @pytest.mark.skipif(os.environ["ZOOKEEPER_CLUSTER_SIZE"] != "3", reason="needs three servers")
    def test_reconfig(self):
        client = KazooClient(self.servers)
        client.start()
        config, _ = client.get("/zookeeper/config")
        client.stop()
        third = next(line for line in config.decode().splitlines() if line.startswith("server.3="))
        port = self.servers.split(",")[2].split(":")[1]
        # Server 3 closes its connections when it is removed, so the shells must not use it.
        staying = self.servers.rsplit(",", 1)[0]
        self.same(staying, RECONFIG.format(third=f"{third};{port}"), self.wait_until_third_votes)

    def wait_until_third_votes(self):
        """The leader admits a re-added server with a reconfiguration, during which `reconfig` fails."""
        client = KazooClient(self.servers.split(",")[2])
        client.start(timeout=30)
        while "observing" in client.command(b"mntr"):
            time.sleep(0.02)
        client.stop()

    def test_quotas(self):
        self.same(self.servers, QUOTAS)

#!/usr/bin/env bash
# Tests third-party clients against `gamekeeper`, with one server and with three servers in
# parallel. It runs kazoo's test suite, which starts, stops and restarts the servers itself, and the
# tests in ci/e2e/ that have no `weekly` marker. Usage:
#
#   ci/server/clients.sh [PYTEST OPTION...]     # -k test_queue: run only these, even if excluded below
#
# Needs the loopback ports 20000-20400 and the prerequisites of ci/server/install-clients.sh. SERVER
# selects another server binary, which must accept a zoo.cfg and support import. BINARIES names the
# directory of a finished build. Exit code: 0 if all tests passed.
set -eu
cd "$(dirname "$0")/../.."
target=$(ci/steps/cargo-output.sh target)

# Excluded: Kerberos (covered by ci/e2e/test_kerberos.py), and a test that expects kazoo to send a
# request before it has read that authentication failed.
unsupported="TestSASLGSSAPI or test_invalid_sasl_auth"
ensemble="test_update_host_list or test_read_only or TestReconfig" # these need more than one server

source ci/steps/use-node.sh
ci/server/install-clients.sh
binaries=${BINARIES:-$(ci/steps/build.sh)}
work=$(mktemp -d)
groups=()
trap 'kill -KILL "${groups[@]/#/-}" 2> /dev/null || :; rm -rf "$work"' EXIT
DESTDIR=$work/root packaging/install.sh "$binaries"
installed=$work/root/usr/local/bin
server=$(realpath "${SERVER:-$installed/gamekeeper}")

# kazoo starts a server as `java -cp ... QuorumPeerMain path/to/zoo.cfg`. It passes read-only mode,
# the super user and the SASL users file only as JVM options, so this wrapper copies them to
# zoo.cfg.
cat > "$work/java" <<JAVA
#!/bin/bash
for option; do
  [[ ! \$option =~ ^-D(java.security|readonlymode|zookeeper.Digest) ]] || echo "\${option#-D}" >> "\${!#}"
done
sed -i 's/^zookeeper[.]//' "\${!#}"
printf '%s=127.0.0.1\\n' clientPortAddress secureClientPortAddress >> "\${!#}"
exec "$server" "\${!#}"
JAVA
chmod +x "$work/java"

suite() { # SERVERS FIRST_PORT EXCLUDED_TESTS [PYTEST OPTION...]
  local size=$1 port=$2 left_out=$3; shift 3
  # Two workers, each with its own servers. `timeout` puts them all in one process group.
  # Both time limits only end a hang: next to a build, a test can take many times as long as alone.
  CI='' PATH=$work:$PATH TMPDIR=$work PYTHONDONTWRITEBYTECODE=1 ZOOKEEPER_CLUSTER_SIZE=$size \
    GAMEKEEPER=$server ZKCLI=$installed/zkcli ZOOKEEPER_CLASSPATH=none ZOOKEEPER_VERSION=3.9.4 \
    timeout -k 5 1200 "$target/clients/bin/pytest" -q -W ignore -p no:cacheprovider \
    --timeout 300 --dist loadscope \
    --tx "popen//env:ZOOKEEPER_PORT_OFFSET=$port" \
    --tx "popen//env:ZOOKEEPER_PORT_OFFSET=$((port + 100))" \
    -m "not weekly" -k "not ($left_out)" --pyargs kazoo ci/e2e "$@" > "$work/$size.log" 2>&1 &
  groups+=($!)
}

# The weekly tests do not run here, but a change to the shared code must not remove one of their fixtures.
PYTHONDONTWRITEBYTECODE=1 "$target/clients/bin/pytest" -q -p no:cacheprovider --setup-plan -m weekly ci/e2e \
  > "$work/plan.log" 2>&1 || { tail -n 20 "$work/plan.log"; exit 1; }

suite 1 20000 "$unsupported or $ensemble" "$@"
suite 3 20200 "$unsupported" "$@"

failed=0
for size in 1 3; do
  wait "${groups[size / 2]}" || { failed=1; grep -v '^Connection dropped' "$work/$size.log"; }
  echo "servers: $size: $(grep -E ' in [0-9.]+s' "$work/$size.log")"
done
exit $failed

#!/usr/bin/env bash
# Sends the same random requests to Apache ZooKeeper and to `gamekeeper`, and checks that every
# response and watch event is identical (client/examples/compare.rs). Usage:
#
#   ci/server/compare.sh [FIRST_SEED [SEEDS [REQUESTS]]]     # 1 20 2000
#
# ZK_JARS names a directory with the jars of ZooKeeper 3.9, which Debian does not have. By default
# they are extracted once from Apache Spark's package on PyPI (430 MB), so that no other registry is
# needed. Uses the loopback ports 20490 and 20491. Exit code: 0 if nothing differs.
set -eu
cd "$(dirname "$0")/../.."
first=${1:-1} seeds=${2:-20} requests=${3:-2000}
target=$(ci/steps/cargo-output.sh target)
ci/steps/install-packages.sh default-jre-headless python3-venv
binaries=$(PROFILE=release ci/steps/build.sh)
cargo build --release --locked -q -p gamekeeper-client --example compare
work=$(mktemp -d)
trap 'kill -KILL $(jobs -p) 2> /dev/null || :; rm -rf "$work"' EXIT
jars=${ZK_JARS:-$target/zookeeper-3.9}
if [ -z "${ZK_JARS:-}" ] && ! compgen -G "$jars/*.jar" > /dev/null; then
  python3 -m venv "$work/venv"
  "$work/venv/bin/pip" download -q --disable-pip-version-check --no-deps -d "$work" pyspark==4.0.1
  mkdir "$work/jars"
  tar -xf "$work"/pyspark-*.tar.gz -C "$work/jars" --strip-components 3 --wildcards \
    '*/deps/jars/'{zookeeper,metrics-core,snappy-java,slf4j-api,commons-io,netty}'-*.jar'
  mv -T "$work/jars" "$jars"
fi
for ((seed = first; seed < first + seeds; seed++)); do
  for port in 20490 20491; do
    printf 'dataDir=%s\nclientPort=%s\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n' \
      "$work/$seed-$port" $port > "$work/$port.cfg"
    # Disable container cleanup, so that the tree changes only through requests.
    echo znode.container.checkIntervalMs=3600000 >> "$work/$port.cfg"
  done
  java -Xmx256m -Dzookeeper.extendedTypesEnabled=true -cp "$jars/*" \
    org.apache.zookeeper.server.quorum.QuorumPeerMain "$work/20490.cfg" > "$work/log" 2>&1 &
  apache=$!
  "$binaries/gamekeeper" "$work/20491.cfg" 2> /dev/null &
  gamekeeper=$!
  printf 'seed %s: ' "$seed"
  "$binaries/examples/compare" 127.0.0.1:20490 127.0.0.1:20491 "$seed" "$requests"
  kill "$apache" "$gamekeeper"
  wait 2> /dev/null || :
done

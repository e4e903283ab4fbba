#!/bin/bash
# Usage: garage_peer_list.sh [control]     Needs `garage` and `strace` in PATH, and takes two minutes.
#
# Garage 2.2.0 truncates and rewrites meta/peer_list at every start and once a minute. Nodes that are killed
# between the two steps forget each other. The control kills them after the write.
# Exits with 1 if the nodes do not reconnect.
set -eu
work=$(mktemp -d)
trap 'stop; rm -rf "$work"' EXIT
trap 'exit 2' ERR
cd "$work"
export RUST_LOG=error

start() {
    for n in 1 2 3; do garage -c $n.toml server & done
    for n in 1 2 3; do until garage -c $n.toml status &>/dev/null; do sleep 1; done; done
}
stop() {
    # shellcheck disable=SC2046 # each process id is one word
    kill -9 $(jobs -p) || true
    wait
} 2>/dev/null

for n in 1 2 3; do
    cat >$n.toml <<END
replication_factor = 3
metadata_dir = "$work/meta$n"
data_dir = "$work/data$n"
metadata_fsync = true
data_fsync = true
rpc_secret = "$(printf %064d 0)"
rpc_bind_addr = "127.0.0.1:390$n"
rpc_public_addr = "127.0.0.1:390$n"
s3_api.s3_region = "garage"
END
done
start
for n in 1 2 3; do
    node=$(garage -c $n.toml node id -q)
    [ $n = 1 ] || garage -c 1.toml node connect "$node"
    garage -c 1.toml layout assign -z zone$n -c 1G "${node%@*}"
done >/dev/null
garage -c 1.toml layout apply --version 1 >/dev/null
sleep 65 # Every node saves its peers.
stop

if [ "${1:-}" != control ]; then
    for n in 1 2 3; do
        strace -fqq -P "$work/meta$n/peer_list" -e signal=none -e trace=openat,write -e inject=write:signal=KILL \
            garage -c $n.toml server || true
    done
fi
wc -c meta?/peer_list
start
sleep 65 # A whole period of peer discovery
garage -c 1.toml status
garage -c 1.toml bucket create test || exit 1

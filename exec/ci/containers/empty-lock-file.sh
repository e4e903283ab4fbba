#!/usr/bin/env bash
# Shows, without the simulator, that PostgreSQL does not start again if it is killed between creating
# and writing a lock file. Needs root and strace.
#
#   exec/ci/containers/empty-lock-file.sh case-postgres.tar
#
# Exit code: 0 if that holds for both lock files.
set -euo pipefail
image=${1:?usage: exec/ci/containers/empty-lock-file.sh case-postgres.tar}
root=$(realpath "$(mktemp -d)")
trap 'rm -rf "$root"' EXIT
for layer in $(tar -xOf "$image" manifest.json | grep -oE '[0-9a-f]{64}\.tar'); do
    tar -xOf "$image" "$layer" | tar -xC "$root" --numeric-owner
done
chmod 755 "$root"
install -D -m 666 /dev/null "$root/dev/null"
install -d -m 1777 "$root/dev/shm"
data=/var/lib/postgresql/data
start=(unshare --net --ipc chroot --userspec 999:999 "$root"
    env -i PATH=/usr/lib/postgresql/17/bin:/usr/sbin:/usr/bin "PGDATA=$data" start-postgres)

"${start[@]}" true >/dev/null
for lock in $data/postmaster.pid /run/postgresql/.s.PGSQL.5432.lock; do
    timeout 60 strace -qq -o /dev/null -P "$root$lock" -e inject=write:signal=KILL "${start[@]}" postgres || true
    (timeout 60 "${start[@]}" postgres 2>&1 || true) | grep -F "${lock##*/}\" is empty"
    rm "$root$lock"
done

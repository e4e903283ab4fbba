#!/usr/bin/env bash
# postgres-template.sh PREFIX: archives a new data directory of the PostgreSQL in PREFIX as
# PREFIX/template.tar, because `initdb` costs more than the rest of a run.
set -euo pipefail
[ ! -e "$1/template.tar" ] || exit 0
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
# PostgreSQL does not run as root.
unprivileged=()
[ "$(id -u)" != 0 ] || unprivileged=(unshare --user)
"${unprivileged[@]}" "$1/bin/initdb" --no-sync --no-locale --wal-segsize=1 -U sim -A trust "$scratch/db" >/dev/null
echo "host all all all trust" >>"$scratch/db/pg_hba.conf"
# The template databases have two thirds of the files, each of which is synced after a crash.
printf '%s\n' "update pg_database set datistemplate = false" "drop database template"{0,1} |
    "${unprivileged[@]}" "$1/bin/postgres" --single -D "$scratch/db" postgres >/dev/null
tar -C "$scratch/db" -cf "$scratch/template.tar" .
mv "$scratch/template.tar" "$1"

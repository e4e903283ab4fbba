#!/bin/bash
# Confirms on real mounts what the tests of sim-exec expect of simulated ones. Needs root and cc.
set -euo pipefail
cases=$(realpath "$(dirname "$0")/../../harness/executables/tests/compose")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p one/sub two three top/{bin,conf,proc}
touch file top/conf/{file,frozen}
cc -static -o top/bin/mounts "$cases/mounts.c"
unshare --mount bash -eus "$cases/mounts.txt" <<'END'
mount -t proc proc top/proc
while read -r source target access; do
  [ -e "top$target" ] || mkdir -p "top$target"
  if [ "$source" = tmpfs ]; then
    mount -t tmpfs tmpfs "top$target"
  else
    mount -o "bind,$access" "$source" "top$target"
  fi
done < "$1"
chroot top /bin/mounts
END

#!/bin/bash
# Confirms on real mounts what the tests of sim-exec expect of simulated ones. Needs root and cc.
set -euo pipefail
cases=$(realpath "$(dirname "$0")/../executables/tests/compose")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p one/sub two three top/{bin,conf,host,proc}
touch file top/conf/{file,frozen}
cc -pthread -o top/bin/mounts "$cases/mounts.c"
ldd top/bin/mounts | grep -o '/[^ ]*' | xargs cp --parents -t top
unshare --mount bash -eus "$cases/mounts.txt" <<'END'
mount --bind top top
mount -t proc proc top/proc
while read -r source target access; do
  [ -e "top$target" ] || mkdir -p "top$target"
  if [ "$source" = tmpfs ]; then
    mount -t tmpfs tmpfs "top$target"
  else
    mount -o "bind,$access" "$source" "top$target"
  fi
done < "$1"
# After chroot(2), the paths outside a further root would start with that of `top`.
cd top
pivot_root . host
exec /bin/mounts
END

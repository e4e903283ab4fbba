#!/bin/bash
# Usage: mnesia_repaired_schema.sh [--control]
#
# Shows that Mnesia 4.26 (Erlang/OTP 29.0.1) cannot start after a crash and a power cut. We have not reported it.
# Needs strace, and root for ext4 in a loop device. A power cut is a copy of its image. Exits with 1 if the defect occurs.
#
# After the crash, dets:fsck_try/5 renames a repaired copy over schema.DAT without syncing it. If ext4 commits
# the rename while the data is in flight, the file reads as zeros until the next commit.
# The control syncs that file before the power cut.
set -eu
work=$(mktemp -d)
cd "$work"
trap 'set +e; mountpoint -q outer && fsfreeze -u outer 2>/dev/null; umount disk outer; rm -rf "$work"' EXIT

new_ext4() { truncate -s "$3" "$1" && mkfs.ext4 -q -b 4096 "$1" && mkdir "$2" && mount -o loop "$1" "$2"; }
mnesia=(erl +SDio 1 -noshell -mnesia dir '"disk/db"' -eval)

# Freezing the outer file system stalls the writes of the inner one, like a slow disk.
new_ext4 outer.img outer 128M
new_ext4 outer/disk.img disk 32M

"${mnesia[@]}" 'ok = mnesia:create_schema([node()]), ok = mnesia:start(), mnesia:stop(), halt().'
# The crash comes while the schema is open for writing.
strace -f -o /dev/null -P "$work/disk/db/schema.DAT" -e inject=pwrite64:signal=KILL:when=2 \
    "${mnesia[@]}" 'mnesia:start(), mnesia:create_table(t, [{disc_copies, [node()]}]), halt().' || true
sync -f disk
inode=$(stat -c %i disk/db/schema.DAT)

fsfreeze -f outer
timeout -s KILL 10 "${mnesia[@]}" 'mnesia:start().' &
sleep 11
fsfreeze -u outer
wait
[ "$(stat -c %i disk/db/schema.DAT)" != "$inode" ] || { echo "the schema was not repaired"; exit 2; }
sleep 1
[ "${1-}" != --control ] || sync disk/db/schema.DAT
cp outer/disk.img cut.img

umount disk
mount -o loop cut.img disk
"${mnesia[@]}" 'Result = mnesia:start(), io:format("~0P~n", [Result, 20]), Result == ok orelse halt(1), halt().'

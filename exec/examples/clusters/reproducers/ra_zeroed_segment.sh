#!/bin/bash
# Ra: a member cannot start after a power cut while it creates a segment.
#
# Versions  3.1.10, from RabbitMQ 4.3.6, on Erlang/OTP 29.0.1.
# Promise   A member recovers from a power cut. The write-ahead log still has the segment's entries.
# Observed  The segment writer fails with `invalid_segment_format` at every start.
# Cause     If ext4 commits the length while the header is in flight, it reads as zeros until the next commit.
#           ra_log_segment_writer replaces an empty segment, but not one with such a header.
# Remedy    Sync the header under a temporary name, and then rename the file. We have not tested a patch.
# Control   Cuts the power after the header is synced.
#
#     sudo ERL_LIBS=DIRECTORY ./ra_zeroed_segment.sh [--control]
#
# DIRECTORY has Ra and its dependencies, as RabbitMQ's `plugins` does. Needs strace, and ext4 in a loop device.
# The zeros come from ext4: the script changes no byte of the file.
# Exit code: 1 if the defect occurs, 0 if it does not, and 2 if the set-up fails.
set -eu
work=$(mktemp -d)
cd "$work"
trap 'set +e; mountpoint -q outer && fsfreeze -u outer 2>/dev/null; umount disk outer; rm -rf "$work"' EXIT
trap 'exit 2' ERR

segment=$work/disk/nonode@nohost/kv/0000000000000001.segment
start='Member = {kv, node()}, {ok, _} = ra:start([{data_dir, filename:absname("disk")}])'

new_ext4() { truncate -s "$3" "$1" && mkfs.ext4 -q -b 4096 "$1" && mkdir "$2" && mount -o loop "$1" "$2"; }

# Freezing the outer file system stalls the writes of the inner one, like a slow disk.
new_ext4 outer.img outer 256M
new_ext4 outer/disk.img disk 128M

code=0
strace -f -o /dev/null -P "$segment" -e inject=fsync,fdatasync:signal=KILL erl -noshell -eval "$start,"'
    Config = #{id => Member, uid => <<"kv">>, cluster_name => kv, initial_members => [Member],
               machine => {module, ra_kv, #{}}, log_init_args => #{uid => <<"kv">>}},
    {ok, _, []} = ra:start_cluster(default, [Config]),
    {ok, _} = ra_kv:put(Member, key, value, 5000),
    timer:sleep(1000),
    os:cmd("sync -f disk"),
    ra_log_wal:force_roll_over(ra_log_wal),
    timer:sleep(5000),
    halt().' >/dev/null &
wait $! 2>/dev/null || code=$?
[ $code = 137 ] || { echo "SET-UP FAILED: Ra was not killed at the segment's first sync"; exit 2; }

# The header's write begins, as in that sync. A commit of ext4's journal starts before the write ends.
touch disk/other
fsfreeze -f outer
dd if="$segment" iflag=nocache count=0 status=none &
sleep 1
sync disk/other &
sleep 1
fsfreeze -u outer
wait
[ "${1-}" != --control ] || sync "$segment"
# The power cut: the image has only what ext4 has written to its device.
cp outer/disk.img cut.img
umount disk
mount -o loop cut.img disk
echo "header:$(od -An -tx1 "$segment")"

for attempt in 1 2; do
    if erl -noshell -eval "$start,"'
        ok = ra:restart_server(default, Member),
        {ok, _, value} = ra_kv:get(Member, key, 5000),
        halt().' >log 2>&1; then
        echo "NO DEFECT"
        exit 0
    fi
    echo "start $attempt: $(grep -m 1 -o invalid_segment_format log)"
    grep -q invalid_segment_format log || { cat log; exit 2; }
done
echo DEFECT
exit 1

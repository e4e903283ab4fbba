#!/bin/sh
# Keeps a counter in a file, and prints each read and write. With --sync, it syncs what it writes.
# After an I/O error it exits, and the simulator restarts it.
set -e
mode=$1

record() { echo "{\"type\": \"$1\", \"f\": \"$2\", \"value\": $3}"; }
flush() { if [ "$mode" = --sync ]; then sync "$1"; fi; }

record invoke read null
value=0
if [ -s counter ]; then read -r value < counter; fi
# The previous process may have crashed between its rename and its sync.
flush .
record ok read "$value"

while true; do
    value=$((value + 1))
    record invoke write $value
    echo $value > counter.new
    flush counter.new
    mv counter.new counter
    flush .
    record ok write $value
    sleep 1
done

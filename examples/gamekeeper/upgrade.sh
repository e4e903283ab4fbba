#!/bin/sh
# Usage: upgrade.sh START_TIME
# Runs the previous release, the current one, the previous one again, and finally the current one.
# The release changes every three seconds, with an offset of one second between the servers.
first=$(($1 + SIM_ID))
while now=$(date +%s); step=$(((now - first) / 3)); [ $step -lt 3 ]; do
    release=./gamekeeper-previous
    [ $step != 1 ] || release=./gamekeeper
    timeout --foreground --preserve-status $((first + 3 * step + 3 - now)) $release --log-format plain zoo.cfg || exit
done
# Only the last step opens the admin server, which signals to raise-level.sh that no rollback follows.
SERVER_JVMFLAGS=-Dzookeeper.admin.serverAddress=0.0.0.0 exec ./gamekeeper --log-format plain zoo.cfg

#!/bin/bash
# Checks that a takeover could import the read-only volumes of a running ZooKeeper server.
set -euo pipefail

if [[ ! -s $DATA_DIR/myid || ! -r $DATA_DIR/version-2 ]]; then
  echo "$POD_NAME: cannot read myid and version-2 in $DATA_DIR: correct persistence.directory or podSecurityContext"
  exit 2
fi
report=$(sh /etc/gamekeeper/start.sh gamekeeper check /etc/gamekeeper/zoo.cfg)
echo "$report"
# `check` accepts a server without a transaction log, but here that usually means a wrong persistence.log.
[[ $report == *"nodes can be taken over"* ]]

#!/bin/bash
# Exports one server's volume to /backup/TIME, and deletes all but the last $KEEP backups.
set -euo pipefail

cd /backup
# A manual job may overlap with a scheduled one.
exec 4>> .lock
flock 4

# Check that the server is ready, because otherwise it may lack any number of recent writes.
exec 3<> "/dev/tcp/$SERVER_HOST/7000"
printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3
response=$(cat <&3)
if [[ $response != HTTP/1.?\ 200\ * ]]; then
  echo "no backup was taken, because $SERVER_HOST is not ready: ${response##*$'\r\n'}" >&2
  exit 1
fi

rm -rf incomplete
mkdir incomplete
# The export cannot query the server from this pod, and would warn although the check above has passed.
gamekeeper export /etc/gamekeeper/export.cfg --to incomplete 2>&1 | sed '/is not known to have a quorum/d'
name=$(date -u +%Y-%m-%dT%H-%M-%SZ)
mv -T incomplete "$name"
sync .
echo "written: $name"
printf '%s\n' ????-??-??T??-??-??Z | head -n "-$KEEP" | xargs -r rm -r
echo "available:" ????-??-??T??-??-??Z

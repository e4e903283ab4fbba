#!/bin/bash
# Runs one step of the restore of /backup/$BACKUP. Each step can be repeated, and deletes no data.
#
#   verify   import the backup into a temporary volume, while the servers still run
#   import   move this server's data aside, and import the backup
#   clear    move this server's data aside, so that it fetches the import during the bootstrap
set -euo pipefail
umask 077

if [[ $1 != clear && ! -d /backup/$BACKUP/version-2 ]]; then
  echo "there is no backup named $BACKUP. The backup volume contains:"
  ls /backup
  exit 2
fi

mkdir -p "$DATA_DIR" "$LOG_DIR"
# While this file exists, start.sh does not start the server, which could bootstrap an empty ensemble
# or accept writes that this job would discard.
echo "$BACKUP" > "$DATA_DIR/restoring"
sync --file-system "$DATA_DIR"
if [ -d "$DATA_DIR/gamekeeper" ]; then
  exec 3>> "$DATA_DIR/gamekeeper/.lock"
  flock --wait 120 3 || { echo "$POD_NAME is still running: repeat the restore once it has stopped"; exit 2; }
fi

aside=.before-restore/$(date -u +%Y-%m-%dT%H-%M-%S.%NZ)
for old in {"$DATA_DIR","$LOG_DIR"}/{gamekeeper,version-2}; do
  [ -e "$old" ] || continue
  mkdir -p "${old%/*}/$aside"
  mv "$old" "${old%/*}/$aside"
  echo "$POD_NAME: moved $old to $aside"
done
if [ "$1" != clear ]; then
  result=$(gamekeeper import /etc/gamekeeper/zoo.cfg --from "/backup/$BACKUP" --end-sessions)
  result=${result#imported }
  if [ "$1" = verify ]; then verb=verified; else verb=restored; fi
  echo "$verb $BACKUP: ${result% to *}"
fi
sync --file-system "$DATA_DIR" "$LOG_DIR"
rm "$DATA_DIR/restoring"
sync "$DATA_DIR"

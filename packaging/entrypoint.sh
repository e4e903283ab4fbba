#!/bin/sh
# Container entrypoint. It runs as any user that can write to the volume. Unless a zoo.cfg is
# mounted, it generates one from the environment variables of the `zookeeper` image:
#
#   ZOO_MY_ID=1  ZOO_SERVERS='server.1=zk1:2888:3888;2181 server.2=zk2:2888:3888;2181 …'
#
# Without ZOO_MY_ID, the server id is that of the server line with the container's host name, or 1.
#
# With reconfigEnabled the server rewrites zoo.cfg and writes zoo.cfg.dynamic.* beside it, so mount
# a writable directory and not the file alone. A generated zoo.cfg does not have to survive the
# container, because the server also stores the membership in its transaction log.
set -efu
usual=/etc/gamekeeper/zoo.cfg
conf=${ZOO_CONF_DIR:-${usual%/*}} data=${ZOO_DATA_DIR:-/var/lib/gamekeeper}

setting() { # Prints KEY=VALUE unless the value is empty or ZOO_CFG_EXTRA sets the key.
  case " ${ZOO_CFG_EXTRA:-}" in
    *[[:space:]]"$1="*) ;;
    *) [ -z "$2" ] || printf '%s=%s\n' "$1" "$2" ;;
  esac
}

mkdir -p "$data" ${ZOO_DATA_LOG_DIR:+"$ZOO_DATA_LOG_DIR"}
if [ ! -e "$conf/zoo.cfg" ]; then
  [ -w "$conf" ] || conf=$data # The directory belongs to another user, or is read-only.
  {
    setting dataDir "$data"
    setting dataLogDir "${ZOO_DATA_LOG_DIR:-}"
    setting clientPort 2181
    setting tickTime "${ZOO_TICK_TIME:-}"
    setting initLimit "${ZOO_INIT_LIMIT:-}"
    setting syncLimit "${ZOO_SYNC_LIMIT:-}"
    setting maxClientCnxns "${ZOO_MAX_CLIENT_CNXNS:-}"
    setting autopurge.snapRetainCount "${ZOO_AUTOPURGE_SNAPRETAINCOUNT:-}"
    setting autopurge.purgeInterval "${ZOO_AUTOPURGE_PURGEINTERVAL:-}"
    setting standaloneEnabled "${ZOO_STANDALONE_ENABLED:-}"
    setting admin.enableServer "${ZOO_ADMINSERVER_ENABLED:-true}"
    setting 4lw.commands.whitelist "${ZOO_4LW_COMMANDS_WHITELIST:-srvr,ruok,mntr}"
    # shellcheck disable=SC2086 # Each word is a line.
    printf '%s\n' ${ZOO_SERVERS:-} ${ZOO_CFG_EXTRA:-}
  } > "$conf/zoo.cfg"
fi
if [ ! -e "$data/myid" ]; then
  lines=$(sed -nE 's/^dynamicConfigFile *= *(.*[^[:space:]]).*/\1/p' "$conf/zoo.cfg")
  listed=$(sed -nE "s/^server\.([0-9]+)=$(uname -n)[.:].*/\1/p" "${lines:-$conf/zoo.cfg}")
  case $listed in '' | *[!0-9]*) listed=1 ;; esac # No line has this host, or several do.
  echo "${ZOO_MY_ID:-$listed}" > "$data/myid"
fi
# Use a JVM flag instead of a zoo.cfg line, so that the setting also applies to a mounted zoo.cfg.
[ -z "${ZOO_TAKEOVER:-}" ] || export JVMFLAGS="${JVMFLAGS:-} -Dzookeeper.gamekeeper.takeover=$ZOO_TAKEOVER"

for name in $(env | sed -nE 's/^(ZOO_[A-Za-z0-9_]*)=.*/\1/p'); do
  grep -q "{$name:" "$0" || echo "$0: $name has no effect here" >&2
done
for word; do
  shift
  [ "$word" != "$usual" ] || word=$conf/zoo.cfg
  set -- "$@" "$word"
done
exec "$@"

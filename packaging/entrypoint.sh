#!/bin/bash
# The container's entrypoint, which follows the contract of the `zookeeper` image (docs/operating/containers.md).
# It is also installed as zkServer.sh and zkCli.sh, so that `docker exec` finds the same files.
set -efu

warn() { echo "gamekeeper: WARN: $*" >&2; }
fail() { echo "gamekeeper: $*" >&2; exit 2; }
has_own_data() { [ -n "$(ls -A "$1/gamekeeper" 2> /dev/null)" ]; }
has_data() { has_own_data "$1" || [ -e "$1/version-2" ]; }
has_settings() { [ -e "$1/zoo.cfg" ] || [ -e "$1/java.env" ] || [ -e "$1/zookeeper-env.sh" ]; }
# KEY: prints the value in the configuration file.
configured() { sed -nE "s/^\s*$1[=:[:space:]]+(.*\S).*/\1/p" "$cfg" | tail -n 1; }

# Chooses the directories. Those of a host installation are used if they are mounted.
locate() {
  host_conf=/etc/gamekeeper host_data=/var/lib/gamekeeper
  conf=${ZOO_CONF_DIR:-/conf} data=${ZOO_DATA_DIR:-/data} log=${ZOO_DATA_LOG_DIR-/datalog}
  if [ "${ZOOCFGDIR:-/conf}" != /conf ]; then
    conf=$ZOOCFGDIR
  elif has_settings /conf && ! [ /conf -ef "$conf" ]; then
    fail "/conf contains settings, but ZOO_CONF_DIR is $conf: move them there, or unset the variable"
  fi
  if has_settings $host_conf && ! [ $host_conf -ef "$conf" ]; then
    ! has_settings "$conf" || fail "both $conf and $host_conf contain settings: mount only one of them"
    conf=$host_conf
  fi
  if [ "$data" = /data ] && ! has_data /data && { has_data $host_data || mountpoint -q $host_data; }; then
    data=$host_data
    [ "$log" != /datalog ] || has_data /datalog || log=
  fi
  cfg=$conf/zoo.cfg
  # `docker exec` may be able to write to a directory to which the server's user could not.
  [[ -e $cfg || -L $cfg || -w $conf && ${0##*/} != zkServer.sh ]] || cfg=$data/generated/zoo.cfg
  export ZOOCFGDIR=$conf
}

# KEY VALUE [DEFAULT]: prints a line of zoo.cfg, unless ZOO_CFG_EXTRA overrides it.
setting() {
  local value=${2:-${3:-}}
  [[ -z $value || " ${ZOO_CFG_EXTRA:-}" == *[[:space:]]"$1="* ]] || printf '%s=%s\n' "$1" "$value"
}

# COMMAND: calls COMMAND KEY VALUE DEFAULT for each variable, and prints the lines that variables contain.
each_setting() {
  $1 dataDir "$data" /data
  [ -z "$log" ] || $1 dataLogDir "$log" /datalog
  $1 tickTime "${ZOO_TICK_TIME:-}" 2000
  $1 initLimit "${ZOO_INIT_LIMIT:-}" 5
  $1 syncLimit "${ZOO_SYNC_LIMIT:-}" 2
  $1 autopurge.snapRetainCount "${ZOO_AUTOPURGE_SNAPRETAINCOUNT:-}" 3
  $1 autopurge.purgeInterval "${ZOO_AUTOPURGE_PURGEINTERVAL:-}" 0
  $1 maxClientCnxns "${ZOO_MAX_CLIENT_CNXNS:-}" 60
  $1 standaloneEnabled "${ZOO_STANDALONE_ENABLED:-}" true
  $1 admin.enableServer "${ZOO_ADMINSERVER_ENABLED:-}" true
  $1 4lw.commands.whitelist "${ZOO_4LW_COMMANDS_WHITELIST:-}" ''
  if [ -z "${ZOO_SERVERS:-}" ]; then
    local port
    port=$(setting clientPort 2181)
    $1 server.1 '' "localhost:2888:3888${port:+;2181}"
  fi
  for line in ${ZOO_SERVERS:-} ${ZOO_CFG_EXTRA:-}; do printf '%s\n' "$line"; done
}
unless_default() { [ "$2" = "$3" ] || setting "$1" "$2"; }

# Writes zoo.cfg and myid, unless they exist.
prepare() {
  mkdir -p "$data"
  if [ "$cfg" = "$data/generated/zoo.cfg" ] || ! [[ -e $cfg || -L $cfg ]]; then
    [ "$cfg" = "$conf/zoo.cfg" ] || warn "$conf has no zoo.cfg and is not writable, so the variables go to $cfg"
    mkdir -p "${cfg%/*}" ${log:+"$log"}
    # An incomplete file must not count as the operator's at the next start.
    each_setting setting > "$cfg.new"
    sync "$cfg.new"
    mv "$cfg.new" "$cfg"
  fi
  [[ -f $cfg && -r $cfg ]] || fail "$cfg is not a file that user $EUID can read: check its mount and its owner"
  if [ ! -e "$data/myid" ]; then
    local lines listed
    lines=$(configured dynamicConfigFile)
    listed=$(sed -nE "s/^server\.([0-9]+)=$(uname -n)[.:].*/\1/p" "${lines:-$cfg}")
    [[ $listed =~ ^[0-9]+$ ]] || listed=1 # No line has this host, or several do.
    echo "${ZOO_MY_ID:-$listed}" > "$data/myid"
    sync "$data/myid"
  fi
}

# Fails if the server would ignore data, or a volume that is meant for its data.
check_data() {
  local dir used used_log
  used=$(configured dataDir) used_log=$(configured dataLogDir)
  for dir in $host_conf $host_data; do
    [[ ! -e $dir || -x $dir ]] || fail "user $EUID cannot read $dir: change its owner, or unmount it"
  done
  if ! has_data "$used"; then
    dir=$(find $host_data -mindepth 2 -maxdepth 4 -type d -name gamekeeper ! -empty -printf %h -quit 2> /dev/null || :)
    [[ -z $dir || $dir -ef $used_log ]] || fail "$dir contains data, but dataDir is $used: set ZOO_DATA_DIR, or move that data away"
  elif [ "$used_log" = /datalog ] && ! has_data /datalog; then
    warn "/datalog is empty, but must outlive the container: mount it, or set ZOO_DATA_LOG_DIR=$used"
  fi
  for dir in /data /datalog $host_data; do
    ! has_data "$dir" || [[ $dir -ef $used || $dir -ef $used_log || $dir/gamekeeper -ef $used ]] ||
      fail "$dir contains data, but is neither dataDir nor dataLogDir in $cfg: unmount it, or correct that setting"
  done
  if [ "$data" != "${ZOO_DATA_DIR:-/data}" ]; then
    [[ $used/ == "$host_data"/* ]] || fail "$host_data is mounted, but $cfg has dataDir=$used: mount the volume there instead"
    warn "$host_data is mounted, so it replaces /data and an empty /datalog"
  fi
}

# Reports settings that the server would not use, and passes on those that are not in zoo.cfg.
check_settings() {
  local name ignored
  ignored=$(each_setting unless_default | grep -vxFf "$cfg" | sed -n 's/=.*//p' | paste -sd ' ')
  [ -z "$ignored" ] || warn "$cfg takes precedence, so the variables for these keys have no effect: $ignored"
  for name in "${!ZOO_@}" "${!ZOOKEEPER_@}"; do
    # Kubernetes and `docker --link` define variables for each service.
    [[ $name =~ _SERVICE_|_PORT_[0-9]|^ZOO_LOG_DIR$ || ${!name} == tcp://* ]] ||
      grep -q "{${name}[:-]" "$0" || warn "$name has no effect"
  done
  if grep -qsE '^[^#]*\bZOOCFG(DIR)?=' "$ZOOCFGDIR"/{zookeeper-env.sh,java.env}; then
    fail "a script in $ZOOCFGDIR sets ZOOCFG or ZOOCFGDIR: set the variable on the container instead"
  fi
  # The server reads these variables, but the `zookeeper` image does not, so they must not grant anything.
  if properties JAVA_OPTS KAFKA_OPTS EXTRA_ARGS | grep -qE '^zookeeper[^=]*\.(skipACL|super)'; then
    fail "JAVA_OPTS, KAFKA_OPTS or EXTRA_ARGS sets skipACL or a super user: remove the flag, or move it to JVMFLAGS"
  fi
  # zoo.cfg and all other JVM flags take precedence over these.
  local flags=-Dzookeeper.gamekeeper.publicAdminServer=true
  [ -z "${ZOO_TAKEOVER:-}" ] || flags+=" -Dzookeeper.gamekeeper.takeover=$ZOO_TAKEOVER"
  [ -z "${ZOO_DATADIR_AUTOCREATE_DISABLE:-}" ] || flags+=" -Dzookeeper.datadir.autocreate=false"
  export JAVA_TOOL_OPTIONS="$flags ${JAVA_TOOL_OPTIONS:-}"
}

# VARIABLE…: prints the JVM flags in these variables as a properties file. It runs in a subshell.
properties() {
  set +eu
  # shellcheck disable=SC1090 # The operator mounts these files.
  for script in "$conf"/{zookeeper-env.sh,java.env}; do [ ! -e "$script" ] || . "$script" > /dev/null; done
  for name; do
    for flag in ${!name}; do printf '%s\n' "${flag#-D}"; done
  done
}

# The arguments are those of zkServer.sh: [--config DIR] COMMAND [FILE].
server() {
  if [ "${1:-}" = --config ]; then
    ZOOCFGDIR=${2:?--config needs a directory} cfg=$2/zoo.cfg
    shift 2
  fi
  local file=${2:-${ZOOCFG:-}}
  case $file in */*) cfg=$file ;; ?*) cfg=$ZOOCFGDIR/$file ;; esac
  case ${1:-} in
    start-foreground)
      [ -e "$cfg" ] || fail "${file:-$ZOOCFGDIR/zoo.cfg} is missing: mount it, or write it in the entrypoint"
      check_settings
      check_data
      # A custom command stays root, as in the `zookeeper` image. The server runs as the directory's owner.
      [[ $EUID != 0 || ! $data -ef $(configured dataDir) ]] || has_own_data "$data" || chown 0 "$data"
      exec gamekeeper "$cfg"
      ;;
    status)
      exec gamekeeper status --local "$cfg" --client-configuration \
        <(properties {SERVER_,CLIENT_,}JVMFLAGS; echo zookeeper.client.secure=true)
      ;;
    version) exec gamekeeper --version ;;
    *) fail "zkServer.sh ${1:-}: use start-foreground, status or version, and let the container engine stop the server" ;;
  esac
}

shell() {
  [[ $* == *-client-configuration* ]] || exec zkcli --client-configuration <(properties {CLIENT_,}JVMFLAGS) "$@"
  exec zkcli "$@"
}

locate
[ "${0##*/}" != zkCli.sh ] || shell "$@"
[ "${0##*/}" != zkServer.sh ] || server "$@"
[ $# != 0 ] || set -- zkServer.sh start-foreground
if [[ $1 == zkServer.sh && $EUID == 0 ]]; then
  mkdir -p "$data" ${log:+"$log"}
  find -H "$data" ${log:+"$log"} ! -user zookeeper -exec chown --no-dereference zookeeper {} +
  [ ! -w /logs ] || chown zookeeper /logs
  exec setpriv --reuid zookeeper --regid zookeeper --clear-groups "$0" "$@"
fi
case $1 in
  zkServer.sh) prepare; server "${@:2}" ;;
  zkCli.sh) shell "${@:2}" ;;
  zkcli | zkcheck | sim) ;;
  gamekeeper)
    prepare
    check_settings
    [[ ${2:-} =~ ^[a-z][a-z-]*$ ]] || check_data # A subcommand may read data from anywhere.
    [ $# != 1 ] || set -- gamekeeper "$cfg"
    for word; do
      shift
      case $word in /conf/zoo.cfg | "$host_conf/zoo.cfg") word=$cfg ;; esac
      set -- "$@" "$word"
    done
    ;;
  *) prepare ;;
esac
exec "$@"

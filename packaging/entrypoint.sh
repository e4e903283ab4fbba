#!/bin/bash
# The container's entrypoint, which follows the contract of the `zookeeper` image (docs/operating/containers.md).
# It is also installed as zkServer.sh and zkCli.sh, so that `docker exec` finds the same files.
set -efu

warn() { echo "gamekeeper: WARN: $*" >&2; }
fail() { echo "gamekeeper: $*" >&2; exit 2; }
has_own_data() { [ -n "$(ls -A "$1/gamekeeper" 2> /dev/null)" ]; }
has_data() { has_own_data "$1" || [ -e "$1/version-2" ]; }
has_settings() { [ -e "$1/zoo.cfg" ] || [ -e "$1/java.env" ] || [ -e "$1/zookeeper-env.sh" ]; }
# KEY: prints the path in the configuration file, which need not be written yet. The server's user may have written
# the path, so a command of root must not take it for an option.
configured() { read_settings && find_path "$1"; }
find_path() {
  local line path
  for line in "${settings[@]}"; do
    [[ $line == "$1="* ]] || continue
    path=${line#*=}
    [[ $path != [-\(!]* ]] || path=./$path
    printf '%s\n' "$path"
    return
  done
}

# Sets the array `settings` to each KEY=VALUE that the server would find in its files and flags, unless it is current.
read_settings() {
  local source=$cfg:$ZOOCFGDIR:$generated_log dynamic
  [ "$source" != "${settings_source:-}" ] || return 0
  settings_source=$source settings=() syntax_error=
  parse "$cfg" --flags-of="$cfg" < <(configuration)
  dynamic=$(find_path dynamicConfigFile)
  # shellcheck disable=SC2094 # The argument only names the file in an error.
  [[ ! -f $dynamic || ! -r $dynamic ]] || parse "$dynamic" < "$dynamic"
}

# NAME OPTION…: appends the properties on standard input to `settings`, or sets `syntax_error`.
parse() {
  local lines input
  exec {input}<&0
  mapfile -td '' lines < <(gamekeeper settings "${@:2}" <&"$input" 2>&1 && printf parsed)
  exec {input}<&-
  if [ "${lines[*]: -1}" = parsed ]; then
    settings+=("${lines[@]:0:${#lines[@]}-1}")
  else
    syntax_error="$1: ${lines[*]#gamekeeper: }"
  fi
}

# Fails if the server could not parse its files, because the values in them are then unknown.
check_syntax() {
  read_settings
  [ -z "$syntax_error" ] || fail "${syntax_error%$'\n'}"
}

list_settings() { read_settings && printf '%s\n' "${settings[@]}"; }
configuration() { if is_generated; then generate; else cat "$cfg" 2> /dev/null || :; fi; }
generate() { escape "$(each_setting setting)"; }
is_generated() { [ "$cfg" = "$data/generated/zoo.cfg" ] || ! [[ -e $cfg || -L $cfg ]]; }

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
  # The image itself sets ZOO_DATA_LOG_DIR=/datalog, so that value is not the operator's choice.
  generated_log=$log
  if [ "$log" = /datalog ] && is_generated && is_place_of_log "$(configured dataDir)"; then generated_log=; fi
}

# DATA_DIR: true if the log belongs there rather than in /datalog. Once the server has stored data, only that data
# decides, because a server that looks for its log elsewhere takes it for lost.
is_place_of_log() {
  local own=$1/gamekeeper stored=''
  if [ -e "$own" ]; then
    # An interrupted first start leaves only the names that this omits.
    stored=$(find "$own/" -mindepth 1 -maxdepth 1 ! -name '.*' ! -name '*.tmp' ! -name 'log-id*' -printf '/%f' 2> /dev/null) || return
  fi
  if [[ $stored == */log.* ]]; then
    return 0
  elif [ -n "$stored" ]; then
    # This file names the directory in which the log was last.
    ! has_data /datalog && grep -qsxF "$own" "$own"/expected-log{,.copy}
  else
    [[ -z $(ls -A /datalog 2> /dev/null) && $(lifetime_of "$own") -gt $(lifetime_of /datalog) ]] || return
    # ZooKeeper's log may be in a /datalog that is not mounted, and the server must notice that it is missing.
    # An import notices that by itself.
    [[ ! -e $1/version-2 || $command_line == *'gamekeeper import'* ]] || has_held_log "$1"
  fi
}

# DATA_DIR: true if its version-2 has a log, as an export does, or if a directory that a restore has moved aside had
# its log there. A takeover's fence is named like a log, but is in both directories. A takeover after a rollback needs
# the log of ZooKeeper, wherever Gamekeeper's was.
has_held_log() {
  [[ -n $(find "$1/version-2/" -maxdepth 1 -name 'log.*' ! -name 'log.7ffffffffffffff*' -print -quit 2> /dev/null) ||
    -z ${ZOO_TAKEOVER:-} && -n $(find "$1/" -type f -name 'expected-log*' -exec grep -qxF "$1/gamekeeper" {} \; -print -quit 2> /dev/null) ]]
}

# KEY VALUE [DEFAULT]: prints a line of zoo.cfg, unless ZOO_CFG_EXTRA overrides it.
setting() {
  local value=${2:-${3:-}}
  [[ -z $value || " ${ZOO_CFG_EXTRA:-}" == *[[:space:]]"$1="* ]] || printf '%s=%s\n' "$1" "$value"
}

# COMMAND: calls COMMAND KEY VALUE DEFAULT for each variable, and prints the lines that variables contain.
each_setting() {
  $1 dataDir "$data" /data
  [ -z "$generated_log" ] || $1 dataLogDir "$generated_log" /datalog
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

# TEXT: prints it with \u escapes for the characters outside ASCII, because a properties file is in ISO 8859-1.
escape() {
  local LC_ALL=C.UTF-8 text=$1 plain code
  while [[ $text == *[![:ascii:]]* ]]; do
    plain=${text%%[![:ascii:]]*}
    printf -v code %d "'${text:${#plain}:1}"
    text=${text:${#plain}+1}
    if [ "$code" -lt 65536 ]; then
      printf '%s\\u%04x' "$plain" "$code"
    else
      printf '%s\\u%04x\\u%04x' "$plain" $((0xd7c0 + code / 1024)) $((0xdc00 + code % 1024))
    fi
  done
  printf '%s\n' "$text"
}

# Fails if data lies where the variables lead without escapes, because the server would start empty beside it.
check_escapes() {
  local lines key unescaped
  lines=$(each_setting setting)
  is_generated && [[ $lines == *[![:ascii:]]* ]] || return 0
  for key in dataDir dataLogDir; do
    # The slash keeps a last character that looks like a space in ISO 8859-1. The data may also lie
    # under the name without that character.
    # shellcheck disable=SC2030 # The subshell keeps these settings from the caller.
    unescaped=$(settings=() && parse '' <<< "${lines//$'\n'//$'\n'}/" && find_path $key)
    unescaped=${unescaped%/}
    for unescaped in "$unescaped" "${unescaped%$'\xc2\xa0'}" "${unescaped%$'\xc2\x85'}"; do
      [ -z "$unescaped" ] || ! has_data "$unescaped" || [ "$unescaped" -ef "$(configured $key)" ] ||
        fail "$unescaped contains data, but $key is $(configured $key): move the data there"
    done
  done
}

# DIRECTORY: makes it the working directory, which no later change of its path affects. Fails if a link has led
# there that an ordinary user may have planted.
enter() {
  local path
  path=$(realpath -ms "$1")
  cd -P "$path" 2> /dev/null && [[ $(pwd -P) == "$path" || -z $(find_user_on_route "$path") ]]
}

# PATH: prints the first ordinary user who owns a directory or a link on the way to it.
find_user_on_route() { namei -o "$1" 2> /dev/null | sed -nE '$d; s/^ +[dl] +(\S+).*/\1/p' | grep -vxm 1 root || :; }

# DIRECTORY COMMAND…: runs a command that changes something in the directory. Root does so as the user
# who may have planted a link there, or on the way to it.
as_owner() {
  local user nearest=$1
  until [ -e "$nearest" ]; do nearest=$(dirname "$nearest"); done
  user=$(enter "$nearest" && stat -c %u .) || user=$(find_user_on_route "$(realpath -ms "$nearest")")
  if [[ $EUID == 0 && ${user:-0} != 0 ]]; then
    setpriv --reuid "$user" --regid 65534 --clear-groups "${@:2}"
  else
    "${@:2}"
  fi
}

make_directory() { [ -d "$1" ] || as_owner "$1" mkdir -p "$1"; }

# DIRECTORY FILE: writes standard input to a file below the directory. An incomplete file must not count as the
# operator's at the next start.
write_file() {
  # shellcheck disable=SC2016 # The inner shell expands $1.
  as_owner "$1" sh -ec 'mkdir -p "${1%/*}"; cat > "$1.new"; sync "$1.new"; mv "$1.new" "$1"' sh "$2"
}

# Writes zoo.cfg and myid, unless they exist.
prepare() {
  read_settings
  check_escapes
  make_directory "$data"
  if is_generated; then
    local within=$conf
    if [ "$cfg" != "$conf/zoo.cfg" ]; then
      warn "$conf has no zoo.cfg and is not writable, so the variables go to $cfg"
      within=$data
    fi
    make_directory "$within"
    [ -z "$log" ] || make_directory "$log"
    write_file "$within" "$cfg" <<< "$(generate)"
    if [[ $log == /datalog && -z $(configured dataLogDir) && $(lifetime_of /datalog) != 0 ]]; then
      warn "the log is in $(configured dataDir), so the server does not use the volume at /datalog"
    fi
  fi
  [[ -f $cfg && -r $cfg ]] || fail "$cfg is not a file that user $EUID can read: check its mount and its owner"
  if [ ! -e "$data/myid" ]; then
    local listed
    [ -n "${ZOO_MY_ID:-}" ] || check_syntax
    listed=$(list_settings | sed -nE "s/^server\.([0-9]+)=$(uname -n)[.:].*/\1/p")
    [[ $listed =~ ^[0-9]+$ ]] || listed=1 # No line has this host, or several do.
    write_file "$data" "$data/myid" <<< "${ZOO_MY_ID:-$listed}"
  fi
}

# DIRECTORY: prints the source directory, the mount point and the details of the volume that holds it, unless that
# is the image or an anonymous volume. Docker creates such volumes for /data and /datalog, and a new container gets
# new ones.
volume_of() {
  local path root point details deepest='' volume=''
  path=$(realpath -m "$1")
  while read -r _ _ _ root point details; do
    if [[ $path/ == "$point"/* && ${#point} -ge ${#deepest} ]]; then
      deepest=$point
      volume="$root $point $details"
      [[ ! $root =~ /[0-9a-f]{64}/_data$|/volumes/[0-9a-f]{64}$ ]] || volume=
    fi
  done < /proc/self/mountinfo
  echo "$volume"
}

# DIRECTORY: prints 0 if its content ends with the container, 1 if it ends with the pod, and 2 if it lasts.
lifetime_of() {
  case $(volume_of "$1") in
    '' | '/ '*' - tmpfs '*) echo 0 ;;
    */kubernetes.io~empty-dir/*) echo 1 ;;
    *) echo 2 ;;
  esac
}

# Fails if a volume is meant for ZooKeeper's data, but the server's writes would end with the container.
check_volumes() {
  local used used_log data_volume log_volume point ignored=()
  # Where ZooKeeper, and the images of Bitnami, Confluent, Debezium and others, keep their data.
  local paths='/version-2$|^/bitnami$|^(/bitnami|/opt|/opt/bitnami|/tmp|/var|/var/lib)?/zookeeper[-.0-9]*(/data|/datalog|/txns)?$'
  paths+='|^/var/lib/zookeeper/log$'
  used=$(configured dataDir)
  used_log=$(configured dataLogDir)
  [ -n "$used" ] || return 0
  read -r _ data_volume _ <<< "$(volume_of "$used/gamekeeper")"
  read -r _ log_volume _ <<< "$(volume_of "${used_log:-$used}/gamekeeper")"
  [[ -z $data_volume || -z $log_volume ]] || return 0
  while read -r _ _ _ _ point _; do
    if [[ $point =~ $paths && $point != "$data_volume" && $point != "$log_volume" && -n $(volume_of "$point") ]]; then
      ignored+=("$point")
    fi
  done < /proc/self/mountinfo
  [ ${#ignored[@]} != 0 ] || return 0
  explain_volumes "$used" "$used_log" "${ignored[@]}" >&2
  fail "the server would not write to the volume at ${ignored[*]}, so a new container would lose its data: see the lines above"
}

# DATA_DIR DATA_LOG_DIR IGNORED_VOLUME…: prints the remedy.
explain_volumes() {
  local dirs=("$1") unmounted=() unsaved=() dir snapshot txnlog
  [[ -z $2 || $2 == "$1" ]] || dirs+=("$2")
  shift 2
  for dir in "${dirs[@]}"; do
    [ -z "$(volume_of "$dir/gamekeeper")" ] || continue
    unmounted+=("$dir")
    if has_own_data "$dir" || [[ -e $dir/version-2 && -z $(volume_of "$dir/version-2") ]]; then unsaved+=("$dir"); fi
  done
  if [ ${#unsaved[@]} != 0 ]; then
    echo "This container holds data. Save it before you remove the container:"
    for dir in "${unsaved[@]}"; do echo "  docker cp -a CONTAINER:$dir/. ./$(uname -n)${dir//\//-}"; done
  elif [[ $1 != */version-2 ]]; then
    snapshot=$(find "$@" "${dirs[0]}" -maxdepth 5 -path '*/version-2/snapshot.*' -print -quit 2> /dev/null || :)
    txnlog=$(find "$@" "${dirs[-1]}" -maxdepth 5 -path '*/version-2/log.*' -print -quit 2> /dev/null || :)
    snapshot=${snapshot:-$1}
    txnlog=${txnlog:-${2:-$1}}
    echo "Set these variables, or dataDir and dataLogDir if ZOO_CFG_EXTRA or your zoo.cfg has them:"
    [ "${unmounted[0]}" != "${dirs[0]}" ] || echo "  ZOO_DATA_DIR: ${snapshot%/version-2/*}"
    [ "${unmounted[-1]}" != "${dirs[-1]}" ] || echo "  ZOO_DATA_LOG_DIR: ${txnlog%/version-2/*}"
    return
  fi
  echo "Keep the service's volumes, and add:"
  for dir in "${unmounted[@]}"; do echo "  - ./$(uname -n)${dir//\//-}:$dir"; done
}

# NAME: prints the number of members in a variable of another image.
count_members() {
  local entries
  case $1=${!1} in
    ZOO_SERVERS=*server.*=*) echo 0 ;;
    SERVER_COUNT=[2-9] | ZK_REPLICAS=[2-9] | ZK_SERVERS=[2-9] | ZOOKEEPER_NODE_COUNT=[2-9]) echo "${!1}" ;;
    ZOOKEEPER_SERVER_[0-9]* | ZK_SERVER_[0-9]* | ADDITIONAL_ZOOKEEPER_[0-9]*)
      env | grep -cE "^${1%%[0-9]*}[0-9]+=.*:[0-9]+:[0-9]" || :
      ;;
    ZOOKEEPER_SERVERS=* | ZOO_SERVERS=* | ZK_SERVERS=* | ZK_ENSEMBLE=* | SERVERS=*)
      entries=$(tr -s ',; ' '\n' <<< "${!1}")
      # Among entries with two ports, the others are client addresses.
      { grep -E ':[0-9]+:[0-9]+($|:)' <<< "$entries" || grep . <<< "$entries"; } | wc -l
      ;;
    *) echo 0 ;;
  esac
}

# Fails if the variables of another image describe an ensemble, but the server would run alone.
check_members() {
  local name
  [ "$(list_settings | grep -ac '^server\.[0-9]')" -le 1 ] || return 0
  for name in "${!ZOO_SERVER@}" "${!ZOOKEEPER_@}" "${!ZK_@}" "${!SERVER@}" "${!ADDITIONAL_@}"; do
    [ "$(count_members "$name")" -gt 1 ] || continue
    [ ! -e "$data/myid" ] || warn "$data/myid overrides ZOO_MY_ID, and servers that ran alone have different data:" \
      "each has the last copy of its own, so save each with \`gamekeeper export\`. One server keeps its volumes and" \
      "the id in its myid, and the others join it with empty volumes"
    fail "$name lists several members, as for another image, so each would run alone and grant the same locks:" \
      "set each server's ZOO_MY_ID and ZOO_SERVERS='server.1=HOST1:2888:3888;2181 server.2=HOST2:2888:3888;2181 …'," \
      "or list the members in your zoo.cfg"
  done
}

# COMMAND…: if the command starts a server, runs the checks that must precede every change.
check_start() {
  local cfg=$cfg ZOOCFGDIR=$ZOOCFGDIR action file word
  case ${1##*/} in
    zkServer.sh)
      parse_server_arguments "${@:2}"
      [ "$action" = start-foreground ] || return 0
      ;;
    gamekeeper)
      [[ ! ${2:-} =~ ^([a-z][a-z-]*|-h|--help|-V|--version)$ ]] || return 0
      for word in "${@:2}"; do [ ! -f "$word" ] || cfg=$word; done
      ;;
    sh | bash)
      # A longer script may still write the configuration. zkServer.sh then runs the checks.
      [[ ${*:2} =~ ^-e?c\ +(exec\ +)?([[:alnum:]/._\ -]+)$ ]] || return 0
      # shellcheck disable=SC2086 # The script is a list of plain words.
      check_start ${BASH_REMATCH[2]}
      return
      ;;
    *) return 0 ;;
  esac
  check_syntax
  check_escapes
  check_volumes
  check_members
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
    [[ -z $dir || $dir -ef $used_log ]] ||
      fail "$dir contains data, which may be the last copy, but dataDir is $used: set ZOO_DATA_DIR=$dir to use that data," \
        "or unmount it to start empty"
  elif [ "$used_log" = /datalog ] && ! has_data /datalog; then
    warn "/datalog is empty, but must outlive the container: mount it, or set ZOO_DATA_LOG_DIR=$used"
  fi
  for dir in /data /datalog $host_data; do
    ! has_data "$dir" || [[ $dir -ef $used || $dir -ef $used_log || $dir/gamekeeper -ef $used ]] ||
      fail "$dir contains data, but is neither dataDir nor dataLogDir in $cfg, and may be the last copy:" \
        "correct that setting to use the data, or unmount it"
  done
  if [ "$data" != "${ZOO_DATA_DIR:-/data}" ]; then
    [[ $used/ == "$host_data"/* ]] || fail "$host_data is mounted, but $cfg has dataDir=$used: mount the volume there instead"
    warn "$host_data is mounted, so it replaces /data and an empty /datalog"
  fi
}

# Reports settings that the server would not use, and passes on those that are not in zoo.cfg.
check_settings() {
  local name ignored flags
  ignored=$(escape "$(each_setting unless_default)" | gamekeeper settings | tr '\0' '\n' |
    grep -avxFf <(list_settings) | sed -n 's/=.*//p' | paste -sd ' ')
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
  flags=$(properties JAVA_OPTS KAFKA_OPTS EXTRA_ARGS)
  if grep -qE '^zookeeper[^=]*\.(skipACL|super)' <<< "$flags"; then
    fail "JAVA_OPTS, KAFKA_OPTS or EXTRA_ARGS sets skipACL or a super user: remove the flag, or move it to JVMFLAGS"
  fi
  # zoo.cfg and all other JVM flags take precedence over these.
  flags=-Dzookeeper.gamekeeper.publicAdminServer=true
  [ -z "${ZOO_TAKEOVER:-}" ] || flags+=" -Dzookeeper.gamekeeper.takeover=$ZOO_TAKEOVER"
  [ -z "${ZOO_DATADIR_AUTOCREATE_DISABLE:-}" ] || flags+=" -Dzookeeper.datadir.autocreate=false"
  export JAVA_TOOL_OPTIONS="$flags ${JAVA_TOOL_OPTIONS:-}"
}

# VARIABLE…: prints the JVM flags in these variables as a properties file. The server's user can write the scripts
# that set them, or what those call, so root runs the scripts as that user, and without root's terminal.
properties() {
  local script scripts=() flags runner=() owner user=$EUID
  for script in "$conf"/{zookeeper-env.sh,java.env}; do [ ! -e "$script" ] || scripts+=("$script"); done
  if [[ $EUID == 0 && ${#scripts[@]} != 0 ]]; then
    owner=$(stat -c %u:%g "$(configured dataDir)/gamekeeper" 2> /dev/null) || :
    [[ $owner == [1-9]* ]] || owner=1000:1000
    user=${owner%:*} owner=${owner/%:0/:1000} # Root's group has rights that the server may lack.
    runner=(setsid --wait setpriv --reuid "$user" --regid "${owner#*:}" --clear-groups --no-new-privs)
  fi
  for script in "${scripts[@]}"; do
    ! "${runner[@]}" test -r "$script" || continue
    # Without the script's flags, a client could connect in plaintext.
    { [ "$EUID" = 0 ] && can_only_root_change "${scripts[@]}"; } ||
      fail "user $user cannot read $script: change its owner or mode. Root runs it only if no other user can write it" \
        "or its directory"
    runner=()
  done
  for script in "${scripts[@]}"; do
    ! "${runner[@]}" grep -qaP '\x00' "$script" || fail "$script is in UTF-16, or is not text: save it in UTF-8"
  done
  flags=$("${runner[@]}" bash -fc "$(declare -f print_flags); print_flags \"\$@\"" bash "$*" "${scripts[@]}" < /dev/null) ||
    fail "a script in $conf has exited with code $?: correct it"
  escape "$flags"
}

# VARIABLES SCRIPT…: sources the scripts, and prints the flags in the variables.
print_flags() {
  local names_of_flags=$1
  # shellcheck disable=SC1090 # The operator mounts these files.
  for script in "${@:2}"; do
    # Bash would skip a line with a byte order mark, and stop at a keyword with a carriage return.
    if LC_ALL=C grep -qa $'^\xef\xbb\xbf\\|\r$' "$script"; then
      . <(LC_ALL=C sed 's/^\xef\xbb\xbf//; s/\r$//' "$script") > /dev/null
    else
      . "$script" > /dev/null
    fi
  done
  set +eu
  for name in $names_of_flags; do
    for flag in ${!name//\\/\\\\}; do printf '%s\n' "${flag#-D}"; done
  done
}

# FILE…: true if no ordinary user can change these files, or the directories and links on the way to them.
can_only_root_change() {
  local file route
  for file; do
    [[ $file == /* ]] || file=$PWD/$file
    route=$(namei -om "$file") || return
    # Each step is root's, and is a link, a sticky directory, or writable only by its owner.
    ! grep -qvE '^f: |^ +(l.{9}|d.{8}t|[-d].{4}-..-.) +root ' <<< "$route" || return
  done
}

# The arguments are those of zkServer.sh: [--config DIR] COMMAND [FILE].
parse_server_arguments() {
  if [ "${1:-}" = --config ]; then
    ZOOCFGDIR=${2:?--config needs a directory} cfg=$2/zoo.cfg
    shift 2
  fi
  action=${1:-}
  file=${2:-${ZOOCFG:-}}
  case $file in */*) cfg=$file ;; ?*) cfg=$ZOOCFGDIR/$file ;; esac
}

# DIRECTORY: true unless an ordinary user has put something there, or on the way to it, that root could follow.
is_unused() (
  enter "$1" && [ -z "$(find . -mindepth 1 ! -user 0 ! \( -type f -name myid -o -type d -empty \) -print -quit)" ]
)

# Gives root the image's volumes, unless another user has used one of them.
keep_root() {
  local dir volumes=()
  dir=$(configured dataDir)
  if [[ $data -ef $dir ]]; then volumes+=("$data"); elif [[ -e $dir && ! -O $dir ]]; then return; fi
  [[ ! -e $dir/gamekeeper || -O $dir/gamekeeper ]] || return 0
  [[ ! $log -ef $(configured dataLogDir) ]] || volumes+=("$log")
  for dir in "${volumes[@]}"; do is_unused "$dir" || return 0; done
  for dir in "${volumes[@]}"; do
    (if enter "$dir" && [ ! -O . ]; then chown 0 . && chmod go-w .; fi)
    is_unused "$dir" || fail "another user has just changed $dir: stop the other processes that use it"
  done
}

# DIRECTORY: creates it, and gives it to the image's user, unless a link of a user leads there.
give_to_zookeeper() (
  make_directory "$1"
  enter "$1" || return 0
  [ -z "$(find . ! -user zookeeper -print -quit)" ] || chown -hR zookeeper .
)

server() {
  parse_server_arguments "$@"
  case $action in
    start-foreground)
      [ -e "$cfg" ] || fail "${file:-$ZOOCFGDIR/zoo.cfg} is missing: mount it, or write it in the entrypoint"
      check_settings
      check_data
      # A custom command stays root, as in the `zookeeper` image. The server runs as the directory's owner.
      [ "$EUID" != 0 ] || keep_root
      exec gamekeeper "$cfg"
      ;;
    status)
      local flags
      flags=$(properties {SERVER_,CLIENT_,}JVMFLAGS)
      exec gamekeeper status --local "$cfg" --client-configuration <(printf '%s\n' "$flags" zookeeper.client.secure=true)
      ;;
    version) exec gamekeeper --version ;;
    *) fail "zkServer.sh $action: use start-foreground, status or version, and let the container engine stop the server" ;;
  esac
}

# The arguments are those of zkCli.sh. As in Java, its file overrides only the JVM flags that it sets.
shell() {
  local flags options=() file=/dev/null
  while [[ ${1:-} == -* ]]; do
    case $1 in
      -client-configuration | --client-configuration)
        file=${2:?$1 needs a file}
        shift
        ;;
      --client-configuration=*) file=${1#*=} ;;
      -server | --server | -timeout | --timeout)
        options+=("$1" "${2:?$1 needs a value}")
        shift
        ;;
      *) options+=("$1") ;;
    esac
    shift
  done
  # Without its file, the client would connect in plaintext.
  [[ -r $file && ! -d $file ]] || fail "$file is not a file that user $EUID can read: correct -client-configuration"
  flags=$(properties {CLIENT_,}JVMFLAGS)
  [ -n "$flags" ] || exec zkcli --client-configuration "$file" "${options[@]}" "$@"
  # A byte order mark would become a part of a key.
  exec zkcli --client-configuration \
    <(printf '%s\n' "$flags"; LC_ALL=C sed '1s/^\xef\xbb\xbf//' < "$file") "${options[@]}" "$@"
}

command_line=$*
locate
[ "${0##*/}" != zkCli.sh ] || shell "$@"
if [ "${0##*/}" = zkServer.sh ]; then
  check_start zkServer.sh "$@"
  server "$@"
fi
[ $# != 0 ] || set -- zkServer.sh start-foreground
check_start "$@"
if [[ $1 == zkServer.sh && $EUID == 0 ]]; then
  give_to_zookeeper "$data"
  [ -z "$log" ] || give_to_zookeeper "$log"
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

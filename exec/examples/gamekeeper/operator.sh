#!/bin/sh
# Usage: operator.sh STEP [ARGUMENT…]
# The steps of the procedures in docs/operating/overview.md, migrating.md and upgrading.md. Each can be repeated
# after an interruption. A step runs `sync` only for its own changes, never for those of `gamekeeper`.
# shellcheck disable=SC1091 # earlier steps write the sourced files
set -eu

# TYPE MESSAGE COMMAND…
assert() {
    type=$1 message=$2 holds=true
    shift 2
    "$@" || holds=false
    echo "{\"antithesis_assert\":{\"assert_type\":\"$type\",\"message\":\"$message\",\"condition\":$holds}}"
}

# SERVERS COMMAND…
zk() { ./zkcli -timeout 2000 -server "$@"; }

# SERVER COMMAND: reads after a sync.
read_latest() {
    reply=$(printf 'sync /\n%s\n' "$2" | zk "$1") || return
    case $reply in
    *"Sync is OK"*) echo "${reply#*Sync is OK?}" ;;
    *) return 1 ;;
    esac
}

# FILE COMMAND…: replaces the file atomically with the command's output.
replace() {
    file=$1
    shift
    "$@" >"$file.new"
    sync "$file.new"
    mv "$file.new" "$file"
    sync
}

ready() { zk "$SIM_HOST" sync / >/dev/null; }

wipe() {
    rm -rf data/gamekeeper /wal/gamekeeper
    sync
}

# The final check: all servers serve the same znodes.
agree() {
    until first=$(read_latest s1 'ls /counter') && second=$(read_latest s2 'ls /counter') &&
        third=$(read_latest s3 'ls /counter') && [ "$first" = "$second" ] && [ "$first" = "$third" ]; do
        sleep 2
    done
}

# --- Restore and `recover`
# Both may discard recent writes. The operator therefore denies writes to /counter first, and waits until
# the surviving files have a later mark. The clients' history must then be linearizable.

# PERMISSIONS. The version keeps a delayed request from overriding a later one.
permit() {
    stat=$(zk "$SIM_SERVERS" stat /counter)
    version=${stat#*aclVersion = }
    zk "$SIM_SERVERS" setAcl -v "${version%%[!0-9]*}" /counter "world:anyone:$1"
}

# Writes /tmp/mark, with a unique value of /counter and its zxid.
freeze() {
    permit rwa
    stat=$(zk "$SIM_SERVERS" set -s /counter "mark-$$")
    zxid=${stat#*mZxid = }
    echo "mark=mark-$$ zxid=${zxid%%[!0-9a-fx]*}" >/tmp/mark
}

# [OPTION…]: writes /tmp/backup.tar, and sets `exported` to its zxid.
export_data() {
    rm -rf /tmp/backup
    report=$(./gamekeeper export zoo.cfg --to /tmp/backup "$@") || return
    echo "$report"
    exported=${report#*up to zxid } && exported=${exported%% *}
    tar -C /tmp -cf /tmp/backup.tar backup
}

export_mark() {
    . /tmp/mark
    export_data
    [ $((exported)) -ge $((zxid)) ]
}

export_until_mark() {
    . /tmp/mark
    export_data --until "$zxid"
}

link_files() {
    rm -rf linked /wal/linked
    cp -al data/gamekeeper linked
    cp -al /wal/gamekeeper /wal/linked
    sync
}

# DIRECTORY [OPTION…]: imports this part of /tmp/backup.tar.
restore() {
    rm -rf /tmp/restore
    mkdir /tmp/restore
    tar -C /tmp/restore -xmf /tmp/backup.tar
    wipe
    ./gamekeeper import zoo.cfg --from "$@"
}

thaw() {
    . /tmp/mark
    value=$(read_latest "$SIM_SERVERS" 'get /counter')
    assert always "the ensemble continues from the chosen state" [ "$value" = "${mark?}" ]
    permit cdrwa
}

# --- Moving directories

# data|log|merge: writes /tmp/move, with the current and the new directories.
plan_move() {
    data=$(sed -n 's/^dataDir=//p' zoo.cfg)
    log=$(sed -n 's/^dataLogDir=//p' zoo.cfg)
    case $1 in
    data) new="new_data=/vol/data.$$ new_log=$log" ;;
    log) new="new_data=$data new_log=/wal/log.$$" ;;
    merge) [ -n "$log" ] || exit && new="new_data=$data new_log=" ;;
    esac
    echo "data=$data log=${log:-$data} $new" >/tmp/move
}

copy_files() {
    . /tmp/move
    if [ "${new_data?}" != "$data" ]; then
        mkdir -p "$new_data"
        cp -r "$data/myid" "$data/gamekeeper" "$new_data"
    else
        mkdir -p "${new_log:-$data}/gamekeeper"
        cd "$log/gamekeeper"
        cp log.* mark log-id* "${new_log:-$data}/gamekeeper"
    fi
    sync
}

switch_directories() {
    . /tmp/move
    if [ "${new_data?}" != "$data" ]; then
        rm -rf "$data"
    else
        (cd "$log/gamekeeper" && rm -f log.* mark log-id*)
    fi
    replace zoo.cfg sed -e /^dataLogDir=/d -e "s|^dataDir=.*|dataDir=$new_data${new_log:+\\ndataLogDir=$new_log}|" zoo.cfg
}

# --- Membership and upgrades

reconfig() {
    printf 'zookeeper.%s\n' client.secure=true ssl.keyStore.location=tls/client.pem \
        ssl.trustStore.location=tls/ca.pem >/tmp/client.cfg
    printf 'addauth digest super:test\nreconfig %s\n' "$*" |
        zk s1:2281,s2:2281,s3:2281 -client-configuration /tmp/client.cfg >/dev/null
}

raise_level() {
    metrics=$(curl -sf -m 1 http://s1:8080/metrics)
    level=$(echo "$metrics" | sed -n 's/^feature_level_max //p')
    for server in s1 s2 s3; do
        curl -sf -m 1 -X POST -H 'Authorization: digest super:test' \
            "http://$server:8080/commands/raise_feature_level?level=$level" && return
    done
}

# --- Takeover

# DIRECTORY LOG_DIRECTORY: makes the former's version-2 the data of this server's ZooKeeper.
install_zookeeper_data() {
    rm -rf data/version-2 /wal/version-2
    cp -r --no-preserve=mode "$1/version-2" data
    if [ "$2" = /wal ]; then
        mkdir /wal/version-2
        mv data/version-2/log.* /wal/version-2
    fi
    wipe
}

# Prints the number of fence files.
fences() {
    # shellcheck disable=SC2046 # each path is one word
    set -- $(find data /wal -name 'log.7ffffffffffffff*' ! -name '*.tmp')
    echo $#
}

# Records the exit code in /tmp/undo.ID.
undo() {
    code=0
    ./gamekeeper undo-takeover zoo.cfg || code=$?
    echo $code >"/tmp/undo.$SIM_ID"
}

finish_undo() {
    undone=$(cat /tmp/undo.? | grep -cx 0) || :
    assert sometimes "an undo succeeds on all voters" [ "$undone" = 3 ]
    assert sometimes "an undo needs --majority-undone" [ "$undone" = 2 ]
    assert sometimes "an undo comes too late" [ "$undone" -lt 2 ]
    [ "$undone" -ge 2 ] || return 0
    grep -qx 0 "/tmp/undo.$SIM_ID" || ./gamekeeper undo-takeover zoo.cfg --majority-undone
    count=$(fences)
    assert always "an undo lifts the fence" [ "$count" = 0 ]
}

check_fence() {
    ready
    count=$(fences)
    assert always "a server that serves has fenced ZooKeeper" [ "$count" -ge 2 ]
}

# Writes /tmp/export.ID.tar, whose only directory is named after the zxid.
export_for_rollback() {
    export_data
    tar -C /tmp -cf "/tmp/export.$SIM_ID.tar" --transform "s/^backup/$(printf %016x "$exported")/" backup
}

# LOG_DIRECTORY
install_latest_export() {
    rm -rf /tmp/exports
    mkdir /tmp/exports
    cat /tmp/export.?.tar | tar -C /tmp/exports -ixm
    for latest in /tmp/exports/*; do :; done
    install_zookeeper_data "$latest" "$1"
}

"$@"

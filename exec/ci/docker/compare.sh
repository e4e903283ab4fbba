#!/usr/bin/env bash
# The part of ../docker.sh that runs beside one engine.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -r "$(dirname "$0")"/. "$work"
cd "$work"
# With a new cache, every image has to come from this engine.
export SIM_EXEC_CACHE=$work/cache COMPOSE_PROJECT_NAME=stack
unset SIM_EXEC_IMAGES
failures=0

# CODE PATTERN COMMAND...: requires this exit code, and this pattern in the output.
expect() {
    local code=0
    "${@:3}" &>output || code=$?
    if [ $code = "$1" ] && grep -q -- "$2" output; then
        echo "ok: ${*:3}"
    else
        tail -n 25 output
        echo "FAILED: \`${*:3}\` exited with $code; expected $1 and \`$2\`"
        failures=$((failures + 1))
    fi
}

sim() { "$SIM" "$@"; }
simulate() { sim --seed 1 --intensity 0 --out run --system "$@"; }

run_in_docker() {
    if docker compose --file "$1" up --detach; then
        echo "check exited with $(docker wait stack-check-1)"
        docker logs stack-check-1
    fi
    docker compose --file "$1" --progress quiet down --timeout 0 --volumes
}

count_saves() { docker events --since 1 --until $((EPOCHSECONDS + 1)) --filter event=save | wc -l; }

prepare() {
    install -D /bin/busybox root/bin/busybox
    install -D /usr/bin/openssl root/bin/openssl
    ldd /usr/bin/openssl | grep -o '/[^ ]*' | xargs cp --parents --target-directory root
    docker build --quiet --tag toolbox --tag toolbox:alias . >/dev/null
    docker volume create existing >/dev/null
    docker run --rm --volume existing:/data toolbox touch /data/earlier
    openssl req -x509 -newkey ed25519 -noenc -subj /CN=db -keyout cases/tls.key -out cases/tls.crt 2>/dev/null
    chown 70:70 cases/tls.key
    chmod 640 cases/tls.crt
}

compare() {
    local difference
    difference=$(sed -n "s/^$1: //p" differences.txt)
    expect 0 'check exited with 0' run_in_docker "cases/$1.yaml"
    if [ -n "$difference" ]; then
        expect "${difference%% *}" "${difference#* }" simulate "cases/$1.yaml"
    else
        expect 0 '^verdict  *valid' simulate "cases/$1.yaml"
    fi
}

check_merging() {
    expect 1 'add --system merge/compose.override.yaml' simulate merge/compose.yaml
    local both=(merge/compose.yaml --system merge/compose.override.yaml)
    expect 1 '^clients  *reader, writer$' simulate "${both[@]}"
    expect 1 'check failed' sim replay run
    expect 0 '^2$' grep -c -e '^warmup_ms = 123$' -e '^recovery_ms = 456$' run/scenario.toml
    expect 0 '^clients  *writer$' simulate "${both[@]}" --system merge/discard.yaml
    expect 1 '^clients  *reader, writer$' simulate merge/compose.yaml --system merge/inherit.yaml
    expect 2 'of the included file' simulate merge/include.yaml
}

# The certificate had not been issued at the recorded date, so a replay with today's would pass.
check_recorded_date() {
    expect 1 'not yet valid' simulate cases/today.yaml --start-time 1750000000
    expect 1 'fingerprint matches' sim replay run
    expect 0 '^verified' sim pack run
}

prepare
names=("$@")
[ $# != 0 ] || mapfile -t names < <(basename --suffix .yaml cases/*.yaml)
for name in "${names[@]}"; do
    compare "$name"
done
check_merging
check_recorded_date
expect 0 '^1$' count_saves
[ $failures = 0 ]

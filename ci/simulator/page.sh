#!/usr/bin/env bash
# Tests the HTML pages of a long run and of a sweep in Debian's Chromium. They must load no other file
# and log no error. A run's page must label the violation, faults, phases and messages legibly, and respond
# to every keyboard and mouse control. Prints the load time. Runs the simulator $BINARY (default: a new build).
# Needs root and apt-get if Chromium is missing.
set -euo pipefail
cd "$(dirname "$0")/../.."
command -v chromium >/dev/null || ci/steps/install-packages.sh chromium
sim=${BINARY:-$(ci/steps/build.sh)/sim}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Opens a page with a test script appended, in a window of the given width.
check() {
    local page=$1 script=$2 width=$3 flags=() result
    # Chromium's sandbox does not start as root.
    [ "$(id -u)" -ne 0 ] || flags=(--no-sandbox)
    cat "ci/simulator/page/$script" >>"$page"
    timeout 120 chromium --headless "${flags[@]}" --disable-gpu --disable-background-networking \
        --disable-component-update --user-data-dir="$work/profile" --enable-logging=stderr \
        --window-size="$width,1000" --dump-dom "file://$page" >"$work/dom" 2>"$work/log" || true
    if grep 'CONSOLE' "$work/log"; then
        echo "page.sh: ${page##*/} reports errors" >&2
        exit 1
    fi
    result=$(sed -n 's/.*<output id="tested">\(.*\)<\/output>.*/\1/p' "$work/dom")
    echo "${page##*/}: ${result:-the script did not finish}"
    case $result in "ok:"*) ;; *) exit 1 ;; esac
}

expect_violation() {
    local code=0
    "$sim" "$@" >/dev/null || code=$?
    [ $code -eq 1 ] || { echo "page.sh: sim $* exited with $code instead of 1" >&2; exit 1; }
}

# One of two shards, with a failing run of about 150,000 events.
expect_violation sweep --seeds 5..7 --shard 0/2 --scenario ci/simulator/page/long.toml --out "$work/results" --html "$work/shard"
expect_violation merge "$work/results" --out "$work/merged"
check "$work/shard/failure-1.html" controls.html 1400
check "$work/merged/index.html" sweep.html 600

#!/usr/bin/env bash
# Tests the HTML report of a long run in Debian's Chromium: the page must load no other file, log no
# error, label the violation legibly, and respond to every keyboard and mouse control. Prints the
# load time. Needs root and apt-get if Chromium is missing.
set -euo pipefail
cd "$(dirname "$0")/../.."
[ -x /usr/bin/chromium ] || { apt-get -q update; apt-get -qy --no-install-recommends install chromium; } >/dev/null
binaries=$(ci/steps/build.sh)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# A failing run of about 150,000 events.
code=0
"$binaries/sim" --seed 5 --scenario ci/steps/page/long.toml --out "$work/run" >/dev/null || code=$?
[ $code -eq 1 ] || { echo "page.sh: the run was expected to fail" >&2; exit 1; }
"$binaries/report" "$work/run" --html "$work/page.html" >/dev/null
cat ci/steps/page/controls.html >>"$work/page.html"
timeout 120 chromium --headless --no-sandbox --disable-gpu --enable-logging=stderr --window-size=1400,1000 \
    --dump-dom "file://$work/page.html" >"$work/dom" 2>"$work/log" || true
if grep 'CONSOLE' "$work/log"; then
    echo "page.sh: the page reports errors" >&2
    exit 1
fi
result=$(sed -n 's/.*<output id="tested">\(.*\)<\/output>.*/\1/p' "$work/dom")
echo "page: ${result:-the script did not finish}"
case $result in "ok:"*) ;; *) exit 1 ;; esac

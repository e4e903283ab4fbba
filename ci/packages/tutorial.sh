#!/usr/bin/env bash
# Runs the commands of docs/EXECUTABLES.md with an installed harness, without root or Rust, and checks
# the links in the installed documents.
#
#   ci/packages/tutorial.sh /usr/bin /usr/share/doc/gamekeeper-harness    the Debian package
#   ci/packages/tutorial.sh DIR/bin DIR                                   the unpacked archive
set -euo pipefail
documents=${2:?usage: ci/packages/tutorial.sh BINARY_DIRECTORY DOCUMENT_DIRECTORY}
binaries=$(realpath "$1")
# shellcheck source=ci/packages/expect.sh
source "$(dirname "$0")/expect.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -r "$documents/." "$work"
cd "$work"

grep -roP --include '*.md' '\]\(\K[^):#\s]+(?=[)#])' . | while IFS=: read -r page link; do
    expect 0 '' test -e "${page%/*}/$link"
done
user=(env -i "PATH=$binaries:/usr/bin:/bin")
if [ "$(id -u)" = 0 ]; then
    chown -R nobody "$work"
    user+=(setpriv --reuid nobody --regid nogroup --clear-groups)
fi
# The section on gdb needs a compiler, and ci/harness/debugger/test.py covers it.
sed -n '/^## Finding the cause with gdb/,/^## /d; /^## A first failure/,/^## A server and its clients/p' docs/EXECUTABLES.md | grep '^sim-exec ' >commands
while read -r command; do
    # Like the reader, use a seed that has failed on this machine.
    failures=(runs/seed-*)
    command=${command/runs\/seed-1/${failures[0]}}
    command=${command/runs\/shrunk-1/${failures[0]/seed/shrunk}}
    echo "$command"
    case $command in
    */sync.toml* | 'sim-exec report'* | 'sim-exec shrink'* | 'sim-exec export'* | 'sim-exec pack'* | 'sim-exec exec'*) code=0 ;;
    *) code=1 ;;
    esac
    case $command in
    'sim-exec export'*--at*) text=01-s1-snapshot ;;
    *'--out report'*) text='page       report' ;;
    */no-sync.toml*) text='fewest faults' ;;
    *) text= ;;
    esac
    expect $code "$text" "${user[@]}" sh -c "$command"
done <commands
expect 0 counter.sh "${user[@]}" bug/01-*/open.sh ls
expect 0 failure-1.html cat report/index.html
expect 0 'shrunk to' "${user[@]}" sh -c "$(grep -o '^sim-exec .* shrink [^<]*' report/failure-1.html) --runs 2"

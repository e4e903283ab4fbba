#!/usr/bin/env bash
# Runs the commands of docs/exec/tutorial.md with an installed sim-exec, without root or Rust, and checks
# the links in the installed documents. Needs cc, redis-server and python3-redis. exec/ci/debugger/test.py
# covers the session in gdb.
#
#   exec/ci/tutorial.sh /usr/bin /usr/share/doc/gamekeeper-sim-exec   the Debian package
#   exec/ci/tutorial.sh DIR/bin DIR                                   the unpacked archive
set -euo pipefail
documents=${2:?usage: exec/ci/tutorial.sh BINARY_DIRECTORY DOCUMENT_DIRECTORY}
binaries=$(realpath "$1")
# shellcheck source=ci/packages/expect.sh
source "$(dirname "$0")/../../ci/packages/expect.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -r "$documents/." "$work"
cd "$work"

# shellcheck disable=SC2016 # the backticks match a code span, which contains no links
grep -roP --include '*.md' '`[^`]*`(*SKIP)(*FAIL)|\]\(\K[^):#\s]+(?=[)#])' . | while IFS=: read -r page link; do
    expect 0 '' test -e "${page%/*}/$link"
done

# Save each file under the last name in the text before it, and each command in `commands`.
awk '
    /^## / { section = $0 }
    /^```/ { language = substr($0, 4); next }
    section == "## Install" { next }
    language == "" && match($0, /`[-a-z\/]+\.(toml|py)`/) { file = substr($0, RSTART + 1, RLENGTH - 2) }
    language == "toml" || language == "python" { print >file }
    language == "sh" {
        if (/EOF/) is_here_document = !is_here_document
        printf "%s%s", $0, (is_here_document ? "\n" : "\f") >"commands"
    }
' docs/exec/tutorial.md
# Redis stands in for the reader's own server.
mkdir build
printf '#!/bin/sh\nexec redis-server --protected-mode no\n' >build/my-server
chmod +x build/my-server
touch check.py

user=(env -i "PATH=$binaries:/usr/bin:/bin")
if [ "$(id -u)" = 0 ]; then
    chown -R nobody "$work"
    user+=(setpriv --reuid nobody --regid nogroup --clear-groups)
fi
while read -r -d $'\f' command; do
    # Like the reader, use a seed that has failed on this machine.
    if [[ $command =~ ([a-z]+/(seed|shrunk))-[0-9]+ ]]; then
        outcomes=$(grep -lE '"property":"(linearizability|test failed)"' "${BASH_REMATCH[1]}"-*/outcome.json)
        command=${command/"${BASH_REMATCH[0]}"/${outcomes%%/outcome.json*}}
    fi
    # The reader has a new directory for each system.
    case $command in
    *'redis.toml sweep'* | *'system.toml --seed'*) rm -r runs ;;
    esac
    echo "$command"
    case $command in
    */sync.toml* | *'known.toml sweep'* | *'app.toml sweep'*) code=0 ;;
    *' sweep '* | *' explore '* | 'sim-exec run'* | 'sim-exec replay'* | 'sim-exec merge'*) code=1 ;;
    timeout*) code=124 ;;
    *) code=0 ;;
    esac
    case $command in
    'sim-exec run'*race) text='hits == 2' ;;
    'sim-exec run'*reload) text=SIGSEGV ;;
    'sim-exec export'*--at*) text=01-s1-snapshot ;;
    *'--out report'*) text='page       report' ;;
    */no-sync.toml*) text='fewest faults' ;;
    *'redis.toml sweep'* | *'system.toml sweep'*) text=linearizability ;;
    *'always.toml sweep'*) text='Bad file format reading the append only file' ;;
    *) text= ;;
    esac
    expect $code "$text" "${user[@]}" sh -c "$command"
done <commands
# The pattern must cover the failure, even if the shorter sweep has not met it.
failures=(runs-always/seed-*)
seed=${failures[0]##*-}
expect 0 'redis 5177' "${user[@]}" sim-exec --system known.toml sweep --seeds "$seed..$((seed + 1))" --out runs-listed
expect 0 counter.sh "${user[@]}" bug/01-*/open.sh ls
expect 0 failure-1.html cat report/index.html
expect 0 'shrunk to' "${user[@]}" sh -c "$(grep -o '^sim-exec .* shrink [^<]*' report/failure-1.html) --runs 2"

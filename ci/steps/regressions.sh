#!/usr/bin/env bash
# Fails if a file of proptest regressions belongs to no property test. proptest finds these files by
# the path of the test's source file, so moving a test silently drops its saved cases.
set -euo pipefail
cd "$(dirname "$0")/../.."
saved_files=$(git ls-files '*proptest-regressions*')
code=0
for saved in $saved_files; do
    if [[ $saved = *.proptest-regressions ]]; then
        sources=("${saved%.*}.rs")
    else
        # The directory is a sibling of the one that holds lib.rs or main.rs.
        module=${saved#*proptest-regressions/}
        sources=("${saved%%proptest-regressions/*}"*/"${module%.txt}.rs")
    fi
    grep -qs 'proptest!' "${sources[@]}" || {
        echo "regressions.sh: $saved never runs, because ${sources[*]} has no property test; move it with its test" >&2
        code=1
    }
done
exit $code

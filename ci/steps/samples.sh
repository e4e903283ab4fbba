#!/usr/bin/env bash
# Fails unless samples/SHA256SUMS lists every sample of a stored format, every sample matches it, and it
# has all lines that it had at any earlier commit.
set -euo pipefail
cd "$(dirname "$0")/../.."
export LC_ALL=C
list=samples/SHA256SUMS
# The patterns of all samples, for `git ls-files`. Each also needs a line in .gitattributes.
samples=(samples server/gamekeeper/tests/releases 'checker/tests/runs/*.jsonl' ci/nightly/history-0.2
    ":!$list" ':!samples/README.md')

# PROBLEM LINES: fails if there are any such lines.
reject() {
    [ -n "$2" ] || return 0
    printf 'samples.sh: %s:\n%s\n' "$1" "$2" >&2
    exit 1
}

list_files() { git ls-files -z --cached --others "$@" | tr '\0' '\n' | sort -u; }

listed=$(cut -c 67- $list | sort)
reject "add these samples with \`sha256sum FILE >>$list\`" \
    "$(comm -23 <(list_files "${samples[@]}") - <<<"$listed")"
reject "git ignores these samples, so a clone would lack them; use \`git add --force\`" \
    "$(comm -13 <(list_files --exclude-standard) - <<<"$listed" | xargs -r -d '\n' ls -d 2>/dev/null)"
reject "a checkout may convert the line ends of these samples; unset \`text\` in .gitattributes" \
    "$(git check-attr --stdin text <<<"$listed" | sed '/: unset$/d')"
reject "a sample must never change; restore these files, and add new ones instead" \
    "$(sha256sum --check --strict --quiet $list 2>&1)"

if [ "$(git rev-parse --is-shallow-repository)" = true ]; then
    [ -z "${CI:-}" ] || reject "a shallow clone lacks the earlier lists; run this command" "git fetch --unshallow"
    echo "samples.sh: SKIPPED the lists of the commits that this shallow clone lacks" >&2
fi
# Without --full-history, a merge that has discarded the lines of one parent would hide that parent.
for commit in $(git rev-list --full-history HEAD -- $list); do
    git cat-file -e "$commit:$list" 2>/dev/null || continue
    reject "$list may only grow; restore these lines of $commit" \
        "$(comm -23 <(git show "$commit:$list" | sort -u) <(sort -u $list))"
done

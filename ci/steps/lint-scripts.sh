#!/usr/bin/env bash
# Checks the types of Python files with mypy, and lints JavaScript files with Oxlint. Python functions must have
# annotations, except in tests. The files in ci/lint-exemptions.txt are exempt, and that list may only shrink.
# Installs both tools into target/linters.
set -euo pipefail
cd "$(dirname "$0")/../.."
export LC_ALL=C
list=ci/lint-exemptions.txt
# The first length of the list, which limits it in a clone that lacks its history.
exemptions_max=145

fail() {
    echo "lint-scripts.sh: $*" >&2
    exit 1
}

read_list() { sed '/^#/d; /^$/d' | sort; }

check_exemptions() {
    local exempt file commit added
    exempt=$(read_list <$list)
    for commit in $(git log --format=%h --diff-filter=AM -- $list); do
        added=$(comm -23 <(printf %s "$exempt") <(git show "$commit:$list" | read_list))
        [ -z "$added" ] || fail "$list may only shrink; remove these lines, which it lacked at $commit: $added"
    done
    [ "$(wc -l <<<"$exempt")" -le $exemptions_max ] || fail "$list may only shrink; remove the lines that were added"
    # Otherwise a new file could inherit the exemption.
    for file in $exempt; do
        [ -f "$file" ] || fail "$file no longer exists; remove it from $list"
    done
}

# INTERPRETER PATTERN…: prints the files that have such a name or shebang, even if untracked, unless they are exempt.
list_files() {
    {
        git ls-files -z --cached --others --exclude-standard "${@:2}" | tr '\0' '\n'
        { git grep -z --untracked -InE "^#!.*[/ ]$1( |\$)" || true; } | tr '\0' '\t' | sed -n 's/\t1\t#!.*//p'
    } | sort -u | comm -23 - <(read_list <$list) | while IFS= read -r file; do
        [ ! -f "$file" ] || echo "$file"
    done
}

check_exemptions
tools=$(ci/steps/cargo-output.sh target)/linters
ci/steps/install-python.sh "$tools" mypy==2.5.0
oxlint_version=1.101.0
oxlint=$tools/node_modules/.bin/oxlint
source ci/steps/use-node.sh
if [ "$("$oxlint" --version 2>/dev/null)" != "Version: $oxlint_version" ]; then
    rm -rf "$tools/node_modules"
    npm install -s --no-audit --no-fund --no-save --prefix "$tools" oxlint@$oxlint_version
fi

code=0
mapfile -t python < <(list_files 'python[0-9.]*' '*.py' '*.pyi')
# One file at a time, because scripts in different directories can have the same module name.
for file in "${python[@]}"; do
    options=(--disallow-untyped-defs)
    case /$file in */test_*.py | */test.py | */conftest.py | */tests/* | /ci/e2e/*) options=() ;; esac
    "$tools/bin/mypy" --config-file ci/mypy.ini --cache-dir "$tools/cache" "${options[@]}" "./$file" || code=1
done
mapfile -t javascript < <(list_files node '*.js' '*.mjs' '*.cjs' '*.jsx')
[ ${#javascript[@]} = 0 ] || "$oxlint" --config ci/oxlint.json --deny-warnings --format unix "${javascript[@]/#/./}" || code=1
exit $code

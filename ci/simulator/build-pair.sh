#!/usr/bin/env bash
# Builds one optimised executable twice: DIR/current from the working tree, and DIR/previous from the
# revision $PREVIOUS (default: HEAD^). Prints that revision's commit. PREVIOUS=none omits the second build.
#
#   ci/simulator/build-pair.sh DIR build --release --bin sim     the arguments after DIR are Cargo's
set -euo pipefail
out=$(realpath "$1")
cd "$(dirname "$0")/../.."
command=("$PWD/ci/steps/cargo-output.sh" executable "${@:2}" --quiet --locked)

revision=${PREVIOUS:-HEAD^}
if [ "$revision" != none ] && ! commit=$(git rev-parse --quiet --verify --short=12 "$revision^{commit}"); then
    echo "build-pair.sh: cannot find $revision; in a shallow clone, run git fetch --deepen 1" >&2
    exit 2
fi

# NAME: builds the executable in the current directory, and saves it under this name.
build() {
    local executable
    executable=$("${command[@]}")
    cp "$executable" "$out/$1"
}

build current
[ "$revision" != none ] || { echo none; exit; }

# Inside the checkout, Cargo would combine the flags of both .cargo/config.toml and rebuild everything.
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
git archive "$commit" | tar -xmC "$copy"
# Cargo detects changes by modification time. The copy starts with the output of the current build, and
# its unchanged files get their times from the working tree, so Cargo rebuilds only what differs.
while IFS= read -r -d '' file; do
    if cmp -s "$file" "$copy/$file"; then touch -r "$file" "$copy/$file"; fi
done < <(git ls-files -z)
mkdir "$copy/target"
target=$(ci/steps/cargo-output.sh target)
cp -aH "$target/release" "$copy/target"
cd "$copy"
CARGO_TARGET_DIR=target build previous
echo "$commit"

#!/usr/bin/env bash
# Builds the server of the previous release as target/release/gamekeeper-previous, for the upgrade
# tests (docs/operating/upgrading.md).
#
#   ci/server/previous-release.sh            build it
#   ci/server/previous-release.sh --commit   only print its commit
#
# The previous release is the latest tag v* before HEAD. While there is none, it is the first commit
# that has both the oldest supported peer protocol and the current format of the data directory,
# limited to the first feature level.
# PREVIOUS=REVISION selects another commit.
set -euo pipefail
cd "$(dirname "$0")/../.."

if [ -z "${PREVIOUS:-}" ] && [ "$(git rev-parse --is-shallow-repository)" = true ]; then
    echo "previous-release.sh: this clone has no history: run git fetch --unshallow --tags" >&2
    exit 2
fi
release=${PREVIOUS:-$(git describe --tags --abbrev=0 --match 'v*' HEAD^ 2>/dev/null || true)}
revision=${release:-$(git log -1 --format=%H --find-renames -G'^ {8}oldest: [0-9]|const FORMAT: u32' -- \
    'server/src/*hello.rs' core/src/replication/log/epochs.rs)}
commit=$(git rev-parse --verify --short=12 "$revision^{commit}")
if [ "${1:-}" = --commit ]; then
    echo "$commit"
    exit
fi

checkout=$PWD
target=$(ci/steps/cargo-output.sh target)
binaries=$(ci/steps/cargo-output.sh profile release)
source=$target/builds/previous/$commit
if [ ! -e "$source/.extracted" ]; then
    mkdir -p "$source"
    git archive "$commit" | tar -xC "$source"
    [ -n "$release" ] ||
        sed -i 's/\(const LATEST: FeatureLevel = FeatureLevel::\).*/\1FIRST;/' "$source/core/src/base/feature_level.rs"
    touch "$source/.extracted"
fi
server=$(cd "$source" && GAMEKEEPER_REVISION=$commit SOURCE_DATE_EPOCH=$(git -C "$checkout" log -1 --format=%ct "$commit") \
    "$checkout/ci/steps/cargo-output.sh" executable build --quiet --locked --release --target-dir target -p gamekeeper --bin gamekeeper)
install -D "$server" "$binaries/gamekeeper-previous"
"$binaries/gamekeeper-previous" --version

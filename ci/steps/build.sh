#!/usr/bin/env bash
# Builds the binaries and prints their directory. With PROFILE=test it also builds the examples, so that
# the libraries get the features of the dev-dependencies, and ci/steps/tests.sh reuses the build.
set -euo pipefail
cd "$(dirname "$0")/../.."
profile=${PROFILE:-release}
examples=()
if [ "$profile" = test ]; then
    source ci/steps/test-profile.sh
    examples=(--examples)
fi
cargo build --quiet --locked --workspace --bins "${examples[@]}" --profile "$profile"
binaries=$(ci/steps/cargo-output.sh profile "$profile")
realpath "$binaries"

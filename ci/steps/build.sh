#!/usr/bin/env bash
# Builds the binaries and prints their directory. With PROFILE=test it also builds the tests, so that
# the libraries get the same features as in ci/steps/tests.sh and that build is reused.
set -euo pipefail
cd "$(dirname "$0")/../.."
profile=${PROFILE:-release}
tests=()
if [ "$profile" = test ]; then
    source ci/steps/test-profile.sh
    tests=(--tests)
fi
cargo build --quiet --locked --workspace --bins "${tests[@]}" --profile "$profile"
binaries=$(ci/steps/cargo-output.sh profile "$profile")
realpath "$binaries"

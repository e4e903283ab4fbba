#!/usr/bin/env bash
# Builds the fastest `sim` for long sweeps, and prints its path. The build has the Cargo profile `checked`
# with its overflow checks, link-time optimisation, and guidance from a profile of 60 seeds of the working tree.
#
#   ci/simulator/build-trained.sh [FIRST]    train on the seeds from FIRST (default: 0)
#   ci/simulator/build-trained.sh --check    only check that the toolchain and the environment allow this build
#
#   LLVM_PROFDATA=FILE    an llvm-profdata of the LLVM version in `rustc -vV` (default: that of rustup's `llvm-tools`)
set -euo pipefail
# shellcheck source=ci/steps/train.sh
source "$(dirname "$0")/../steps/train.sh"
cd "$(dirname "$0")/../.."

fail() {
    echo "build-trained.sh: $*" >&2
    exit 2
}

first=${1:-0}
[[ $# -le 1 && $first =~ ^(--check|0|[1-9][0-9]*)$ ]] || fail "usage: $0 [FIRST | --check]"
require_unset_rustflags
require_profdata
[ "$first" != --check ] || exit 0

triple=$(rustc --print host-tuple)
directory=$(ci/steps/cargo-output.sh target)/builds/instrumented
# Both builds need the same settings, because those are part of the symbols by which the profile names functions.
options=(--profile checked --config 'profile.checked.lto="fat"' --bin sim)

train "$directory" sweep_for_training "${options[@]}"
with_flags "'$profile_flag'" ci/steps/cargo-output.sh executable build "${options[@]}"

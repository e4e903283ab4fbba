# shellcheck shell=bash
# Source this file in the repository's root to optimise the Cargo profile `test`, and to give the tests their full sizes.
export FULL_TESTS=1
# Exhaustive searches and whole simulations take far longer unoptimised than this adds to the build.
# Cargo.toml and the wrapper exempt the code in which the tests spend no time.
export CARGO_PROFILE_TEST_OPT_LEVEL=1
export RUSTC_WORKSPACE_WRAPPER=${RUSTC_WORKSPACE_WRAPPER:-$PWD/ci/steps/test-rustc.sh}
export CARGO_PROFILE_TEST_LTO=off
# Every codegen unit optimises its own copy of the inline functions that it uses, and an incremental
# build has up to 256 units per crate.
export CARGO_PROFILE_TEST_INCREMENTAL=false
export CARGO_PROFILE_TEST_CODEGEN_UNITS=2

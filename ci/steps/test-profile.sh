# shellcheck shell=bash
# Source this file to optimise the Cargo profile `test`, and to give the tests their full sizes.
export FULL_TESTS=1
# Exhaustive searches and whole simulations take far longer unoptimised than this adds to the build.
# Cargo.toml exempts the crates in which the tests spend no time.
export CARGO_PROFILE_TEST_OPT_LEVEL=1
export CARGO_PROFILE_TEST_LTO=off
# Every codegen unit optimises its own copy of the inline functions that it uses, and an incremental
# build has up to 256 units per crate.
export CARGO_PROFILE_TEST_INCREMENTAL=false
export CARGO_PROFILE_TEST_CODEGEN_UNITS=2

#!/usr/bin/env bash
# The compiler wrapper of ci/check.sh. Clippy's driver lints a crate while it compiles it, whereas
# `cargo clippy` would analyse every crate and dependency again. Cargo keeps a separate build for each
# wrapper, so it never reuses a crate that has not been linted.
exec "$(dirname "$0")/test-rustc.sh" clippy-driver "$@" -D warnings

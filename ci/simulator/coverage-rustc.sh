#!/usr/bin/env bash
# The RUSTC_WRAPPER of coverage.py. Unlike RUSTFLAGS, it keeps `--cfg madsim` and instruments only
# `core`, and the binary that must link the profiler's runtime.
case ${CARGO_CRATE_NAME:-} in
gamekeeper_core | sim) exec "$@" -C instrument-coverage ;;
*) exec "$@" ;;
esac

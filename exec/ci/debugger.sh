#!/usr/bin/env bash
# Drives a real gdb through `sim-exec debug` on C, Rust and Go programs, with and without thread stalls.
#
#   exec/ci/debugger.sh [DIR [TEST…]]     DIR contains sim-exec (default: the release build)
set -euo pipefail
harness=$(realpath "$(dirname "$0")")
steps=$harness/../../ci/steps
binaries=$(realpath "${1:-$("$steps/build.sh")}")
command -v python3 >/dev/null || "$steps/install-packages.sh" python3
command -v gdb >/dev/null || "$steps/install-packages.sh" gdb
command -v go >/dev/null || "$steps/install-packages.sh" golang-go
# A backtrace names the internal functions of the C library only with its debug symbols.
"$steps/install-packages.sh" libc6-dbg
PATH=$binaries:$PATH exec python3 "$harness/debugger/test.py" --verbose "${@:2}"

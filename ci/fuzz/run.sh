#!/usr/bin/env bash
# Builds a target in ci/fuzz/fuzz_targets, and runs it with libFuzzer. Needs a C++ compiler.
#
#   ci/fuzz/run.sh files -max_total_time=60    fuzz for a minute; -help=1 lists libFuzzer's options
#   ci/fuzz/run.sh files files-crash-0a1b…     run an input that a failure saved
#
# The decoders are safe Rust, so they need no sanitizer, and therefore no nightly compiler.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../..")
name=${1:-}
if [ ! -e "$root/ci/fuzz/fuzz_targets/$name.rs" ]; then
    echo "run.sh: unknown target \`$name\`; choose one of: $(basename -s .rs "$root"/ci/fuzz/fuzz_targets/*.rs | xargs)" >&2
    exit 2
fi

output=$("$root/ci/steps/cargo-output.sh" target)/builds/fuzz
coverage=(-Cpasses=sancov-module "-Cllvm-args=-sanitizer-coverage-"{level=4,inline-8bit-counters,pc-table,trace-compares})
# With an explicit --target, Cargo does not instrument build scripts and macros, which lack libFuzzer's callbacks.
host=$(rustc --print host-tuple)
RUSTFLAGS="--cfg fuzzing -Ccodegen-units=1 ${coverage[*]}" cargo build --quiet --locked --release \
    --manifest-path "$root/ci/fuzz/Cargo.toml" --target "$host" --target-dir "$output" --bin "$name"
exec "$output/$host/release/$name" "${@:2}"

#!/usr/bin/env bash
# Checks that rustc gets `--cfg madsim` and the flags of profile-guided builds, although the user's Cargo
# configuration has flags for the host. Cargo has several sources of flags, and silently uses only one.
# Also checks that `cargo bench` runs only benchmarks, because libtest rejects criterion's options.
# Compiles no Rust: a wrapper records each compilation, and fails it.
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS RUSTC_WORKSPACE_WRAPPER

cat >"$work/wrapper" <<'END'
#!/bin/sh
case "$*" in *--emit=*) echo "$*" >>"$0.log"; exit 1 ;; esac
exec "$@"
END
# Which crate Cargo begins with is left to chance, so it tries all. The release script continues too.
cat >"$work/cargo" <<END
#!/bin/sh
[ "\$1" = build ] || exec "$(command -v cargo)" "\$@"
"$(command -v cargo)" "\$@" --keep-going --config 'target.$(rustc --print host-tuple).rustflags=["--cfg=user"]' || true
END
chmod +x "$work/wrapper" "$work/cargo"

# FLAG COMMAND...: fails unless the command passes the flag to rustc.
expect() {
    : >"$work/wrapper.log"
    PATH=$work:$PATH RUSTC_WRAPPER=$work/wrapper CARGO_TARGET_DIR=$work/target "${@:2}" >"$work/output" 2>&1 || true
    grep -qF -- "$1" "$work/wrapper.log" || {
        tail "$work/output" >&2
        echo "flags.sh: \`${*:2}\` does not pass \`$1\` to rustc" >&2
        exit 1
    }
}

expect "--cfg madsim" cargo build --locked -p gamekeeper-world
expect -Ctarget-feature=+crt-static packaging/release.sh build
expect -Cprofile-generate env LLVM_PROFDATA=/bin/true packaging/release.sh train
expect -Cprofile-generate env LLVM_PROFDATA=/bin/true ci/simulator/build-trained.sh

# shellcheck disable=SC2016 # The backticks belong to a message of the Python program.
cargo metadata --no-deps --format-version 1 | python3 -c '
import json, sys, tomllib
for package in json.load(sys.stdin)["packages"]:
    path = package["manifest_path"]
    manifest = tomllib.load(open(path, "rb"))
    tables = [manifest.get("lib", {}), *manifest.get("bin", [])]
    targets = [target for target in package["targets"] if target["kind"][0] in ("lib", "proc-macro", "bin")]
    if sum(table.get("bench") is False for table in tables) < len(targets):
        sys.exit(f"flags.sh: set `bench = false` for the library and each binary in {path}")
'

#!/usr/bin/env bash
# Checks what a simulated machine provides against real users: the Antithesis SDKs, both C libraries,
# Node's resolver and file watcher, and `ip`.
#
#   exec/ci/services.sh [DIR]     DIR contains sim-exec (default: the release build)
set -euo pipefail
harness=$(realpath "$(dirname "$0")")
steps=$harness/../../ci/steps
binaries=$(realpath "${1:-$("$steps/build.sh")}")
"$steps/install-packages.sh" busybox iproute2 musl-tools python3-pip
# shellcheck source=ci/steps/use-node.sh
source "$steps/use-node.sh"
# A simulated machine has a PATH of its own.
node=$(node -p process.execPath)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp "$harness"/services/* "$work"
cat >"$work/Cargo.toml" <<END
package = { name = "sdk", edition = "2021" }
bin = [{ name = "sdk", path = "sdk.rs" }]
dependencies = { antithesis_sdk = "=0.4.0", serde_json = "1" }
END
sdk=$("$steps/cargo-output.sh" executable build --quiet --manifest-path "$work/Cargo.toml" --target-dir "$work/target")
cp "$sdk" "$work/sdk"
cd "$work"
python3 -m pip install --quiet --disable-pip-version-check --target python antithesis==0.4.0
cc coverage.c -ldl -o coverage-glibc
musl-gcc coverage.c -o coverage-musl
failed=0

# CODE TEXT COMMAND: runs the command as the final check, and requires this exit code and text.
expect() {
    cat >system.toml <<END
phases = { faults_ms = 100, recovery_ms = 100 }
[[server]]
name = "db"
command = "exec sleep 999"
[check]
command = '''$3'''
# Only the simulator's library, which must replace this file, can report an SDK's assertions.
files."/usr/lib/libvoidstar.so" = "stub"
env = { ANTITHESIS_SDK_LOCAL_OUTPUT = "/dev/null", PYTHONPATH = "{dir}/python" }
END
    local code=0
    "$binaries/sim-exec" --system system.toml --seed 0 --intensity 0 >output 2>&1 || code=$?
    if [ $code = "$1" ] && grep -qF "$2" output; then
        echo "ok: $3"
    else
        cat output >&2
        echo "services.sh: the run of \`$3\` exited with $code; expected $1 and \`$2\`" >&2
        failed=1
    fi
}

violation="invalid: assertion \`is reported\`"
expect 1 "$violation" 'python3 -c "from antithesis.assertions import always; always(False, \"is reported\", dict())"'
expect 1 "$violation" '{dir}/sdk'
expect 0 valid '{dir}/coverage-glibc && {dir}/coverage-musl'
expect 0 valid "$node {dir}/node.js"
expect 0 valid 'busybox nslookup db | grep -F 10.0.0.1'
expect 0 valid 'busybox ip addr | grep "inet {ip}/8 .*eth0"'
expect 0 valid 'ip addr | grep "inet {ip}/8 .*eth0"'
expect 0 valid 'ip -o -4 addr show dev eth0 | grep -F {ip}'
exit $failed

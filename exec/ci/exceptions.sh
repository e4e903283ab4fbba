#!/usr/bin/env bash
# Checks the verdicts of sim-exec on the exceptions of real Python, Java and Node servers.
#
#   exec/ci/exceptions.sh [DIR]     DIR contains sim-exec (default: the release build)
set -euo pipefail
harness=$(realpath "$(dirname "$0")")
steps=$harness/../../ci/steps
binaries=$(realpath "${1:-$("$steps/build.sh")}")
command -v python3 >/dev/null || "$steps/install-packages.sh" python3
# shellcheck source=ci/steps/use-node.sh
source "$steps/use-node.sh"
# A simulated machine has a PATH of its own.
node=$(node -p process.execPath)
command -v javac >/dev/null || "$steps/install-packages.sh" default-jdk-headless
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
cp "$harness"/exceptions/* .
javac Server.java
cat >scenario.toml <<END
plan = [
    { at_ms = 0, for_ms = 100, fault = { kind = "kill", target = "server 1" } },
    { at_ms = 4000, fault = { kind = "terminate", target = "server 2" } },
]
END
failed=0

# CODE TEXT COMMAND: runs the command at the second start of s1, and requires this exit code and text.
expect() {
    cat >system.toml <<END
copy = ["server.py", "server.js", "Server.class"]
phases = { faults_ms = 6000, recovery_ms = 100 }
[[server]]
stops_after = ["connection-failure"]
command = 'echo >>starts; sync; [ \$(wc -l <starts) = 2 ] || exec sleep 99; $3'
[[server]]
command = 'exec python3 -S server.py peer'
END
    local code=0
    "$binaries/sim-exec" --system system.toml --scenario scenario.toml --seed 0 >output 2>&1 || code=$?
    if [ $code = "$1" ] && grep -qF "$2" output; then
        echo "ok: $3"
    else
        cat output >&2
        echo "exceptions.sh: the run of \`$3\` exited with $code; expected $1 and \`$2\`" >&2
        failed=1
    fi
}

python='python3 -S server.py'
java='java -ea -Xint -Xmx32m -XX:+UseSerialGC Server'
for server in "$python" "$java" "$node server.js"; do
    expect 1 'uncaught exception' "$server assertion"
    expect 1 'uncaught exception' "$server other"
    expect 0 'after a connection failure' "$server refused"
    expect 1 'without a request to stop' "$server handled"
done
expect 1 'uncaught exception' "$java thread"
expect 1 'uncaught exception' "$python group"
expect 1 'uncaught exception' "$python other; true"
expect 1 'uncaught exception' "$python closed"
expect 0 'after a connection failure' "$python stopped"
expect 1 'uncaught exception' "$python timeout"
expect 0 'after a connection failure' "$node server.js fetch"
expect 1 'symptom    java.lang.AssertionError' "$java hook"
expect 1 'symptom    AssertionError' "$node server.js rethrown"
modes=(multiline thread unterminated)
# Later versions print an uncaught exception exactly as `traceback.print_exc()` does.
if python3 -c 'import sys; sys.exit(sys.version_info >= (3, 13))'; then
    modes+=(linger atexit)
fi
for mode in "${modes[@]}"; do
    expect 1 'symptom    ValueError' "$python $mode"
done
expect 1 'without a request to stop' "$python printed"
expect 1 'without a request to stop' "$python formatted"
exit $failed

# shellcheck shell=bash
# The tests of the packages source this file.

# CODE TEXT COMMAND…: requires this exit code, and this text in the output.
expect() {
    local output code=0
    output=$("${@:3}" 2>&1 </dev/null) || code=$?
    if [ $code != "$1" ] || [[ $output != *"$2"* ]]; then
        echo "$output" >&2
        echo "${0##*/}: \`${*:3}\` exited with $code; expected $1 and \`$2\`" >&2
        exit 1
    fi
}

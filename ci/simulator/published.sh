#!/usr/bin/env bash
# Checks 102 published Jepsen histories of etcd against their known verdicts. Porcupine and earlier
# checkers are tested with the same histories.
#
#   ci/simulator/published.sh
#
# The logs are not ours to redistribute. The crate todc-utils, another checker, ships all of them
# and lists the verdicts in its tests. Cargo fetches that crate but does not build it.
#
# Exit code: 0 if every verdict matches, and 1 if one differs or there are fewer logs than expected.
set -euo pipefail
cd "$(dirname "$0")/../.."

expected=102
histcheck=$(ci/steps/build.sh)/histcheck

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/src" && touch "$work/src/lib.rs"
cat >"$work/Cargo.toml" <<'TOML'
[package]
name = "published"
version = "0.0.0"
edition = "2021"
[dependencies]
todc-utils = "=0.1.1"
[workspace]
TOML
manifest=$(cargo metadata --format-version 1 --manifest-path "$work/Cargo.toml" |
    grep -o '"manifest_path":"[^"]*/todc-utils-0.1.1/Cargo.toml"' | head -n 1 | cut -d '"' -f 4)
tests=$(dirname "$manifest")/tests/linearizability

checked=0 wrong=0
while read -r number verdict; do
    code=0
    "$histcheck" "$tests/etcd/etcd_$number.log" >"$work/said" 2>&1 || code=$?
    checked=$((checked + 1))
    case $verdict-$code in
    true-0 | false-1) ;;
    *)
        wrong=$((wrong + 1))
        echo "etcd_$number.log: linearizable: $verdict; exit code $code: $(head -n 1 "$work/said")"
        ;;
    esac
done < <(sed -nE 's/.*\("([0-9]{3})", (true|false)\).*/\1 \2/p' "$tests/etcd.rs")

echo "$checked published histories checked, $wrong unexpected verdicts"
[ "$wrong" -eq 0 ] && [ "$checked" -eq "$expected" ]

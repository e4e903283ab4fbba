#!/usr/bin/env bash
# Runs tests of CPython and of Go's library natively and in sim-exec, and requires every difference to
# be listed in suites/differences.txt. Needs root, for the namespaces of the native run, and micromamba.
#
#   exec/ci/suites.sh [SUITE…]    such as python/test_os or go/net (default: all)
#
#   SIM=PATH     use this binary instead of a release build of `sim-exec`
#   SCALE=N      run this percentage of each language's suites
#   SUITES=DIR   install here, where `nobody` must be able to read (default: /var/cache/sim-exec-suites)
#
# The native results are kept in DIR/native, and the latest simulated ones in DIR/simulated.
set -euo pipefail
harness=$(realpath "$(dirname "$0")")
steps=$harness/../../ci/steps
[ "$(id -u)" = 0 ] || { echo "suites.sh: the native run needs namespaces; run this script as root" >&2; exit 2; }
sim=${SIM:-$("$steps/build.sh")/sim-exec}
sim=$(realpath "$sim")
root=$(realpath -m "${SUITES:-/var/cache/sim-exec-suites}")
"$steps/install-packages.sh" python3 iproute2
umask 022
mkdir -p "$root"

if [ ! -f "$root/python/.installed" ]; then
    rm -rf "$root/python"
    "$harness/install-systems.sh" bookworm/{python3.11-minimal,libpython3.11-{minimal,stdlib,testsuite}}
    cp -r "$steps/../../target/systems/bookworm/usr" "$root/python"
    # Otherwise every simulated process would compile the library again.
    "$root/python/bin/python3.11" -m compileall -q -x '/tests?/' "$root/python/lib/python3.11"
    touch "$root/python/.installed"
fi
if [ ! -f "$root/go/.installed" ]; then
    rm -rf "$root/go"
    micromamba create --quiet --yes --prefix "$root/go" --override-channels --channel conda-forge go-nocgo=1.26
    touch "$root/go/.installed"
fi
install -m 644 "$harness/suites/driver.py" "$root"
exec python3 -B "$harness/suites/compare.py" "$sim" "$root" "$@"

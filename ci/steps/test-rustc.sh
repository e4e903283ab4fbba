#!/usr/bin/env bash
# The compiler wrapper of ci/steps/test-profile.sh. It leaves the test targets of some packages
# unoptimised, because optimising them takes far longer than running them. A Cargo profile cannot do
# that without also changing the package's library, in which the simulator spends its time.
# This needs Bash, because dash drops variables such as CARGO_BIN_EXE_sim-exec from the environment.

# The compiler allocates with jemalloc. Huge pages spare it most page faults, which are slow in a virtual machine.
[[ $OSTYPE != linux* ]] || export MALLOC_CONF=thp:always,metadata_thp:always,dirty_decay_ms:-1

case ${CARGO_PKG_NAME:-} in
gamekeeper-linux | gamekeeper-server | gamekeeper-sim | gamekeeper-workload | gamekeeper-world)
    case " $* " in
    *" --test "*) exec "$@" -C opt-level=0 ;;
    esac
    ;;
esac
# Benchmarks are built in this profile only to be linted.
case " $* " in
*/benches/*) exec "$@" -C opt-level=0 ;;
esac
exec "$@"

#!/bin/sh
# Usage: start.sh REPLICA_MODULE [ERL_FLAG...]
deps=${0%/support/*}/deps/erlang
replica=$1
shift
export ERL_LIBS="$deps/lib" ERL_ROOTDIR="$deps/otp/lib/erlang" ERL_CRASH_DUMP_SECONDS=0
# Few threads that never spin are cheaper to simulate. RabbitMQ also disables prevent_overlapping_partitions.
exec "$ERL_ROOTDIR/bin/erl" +S 1 +SDcpu 1 +SDio 3 +sbwt none +sbwtdcpu none +sbwtdio none +IOs false +P 4096 +Q 1024 \
    -noinput -sname "n@$SIM_HOST" -setcookie test -start_epmd false -erl_epmd_port 4370 \
    -kernel prevent_overlapping_partitions false -pz "$deps/ebin" "$@" -s frontend start "$replica"

#!/usr/bin/env bash
# Prints the seeds with which `sim-exec run` finds some rare deadlocks of GoKer, which ships with Go.
# Use it to compare two binaries after a change to the schedules.
#
#   GOROOT=DIR ci/harness/goker.sh SIM...     DIR has Go 1.26; SEEDS is the range (default: 0..50)
set -euo pipefail
bugs=(cockroach{10214,16167,3710,7504} etcd{6857,6873} kubernetes{10182,6632} grpc1460)
goker=${GOROOT:?must name an installation of Go 1.26}/src/runtime/testdata/testgoroutineleakprofile/goker
mapfile -t binaries < <(realpath "$@")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
# Go's copies provoke each bug with repetitions and yields, which would leave nothing to find.
for name in main "${bugs[@]}"; do
    sed -E '/"runtime\/pprof"/d; s/pprof.Lookup\(.*\)/leaks{}/; s/runtime.Gosched\(\)/_ = runtime.GOOS/
        s/^(\tfor i := 0; i) <=? 100+;/\1 < 1;/' "$goker/$name.go" >"$name.go"
done
cat >leaks.go <<'END'
package main

import ("os"; "runtime"; "time")

type leaks struct{}

func (leaks) WriteTo(*os.File, int) {
	time.Sleep(time.Second)
	if runtime.NumGoroutine() > 1 {
		os.Exit(1)
	}
}
END
"$GOROOT/bin/go" build -o goker ./*.go
for name in "${bugs[@]}"; do
    for sim in "${binaries[@]}"; do
        rm -rf runs
        "$sim" run --jobs 1 --seeds "${SEEDS:-0..50}" -- ./goker "${name^}" >output 2>&1 || [ $? != 2 ]
        echo "$name $sim $(grep -E '^runs |^ +seeds' output | xargs)"
    done
done

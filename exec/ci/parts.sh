# shellcheck shell=bash disable=SC2154 # ci/weekly.sh sets the variables
# The parts of the weekly run that test `sim-exec`. ci/weekly.sh sources this file.
# On third-party programs, a `step` has fixed seeds unless it only checks determinism. New seeds are a `survey`.

part filesystems "Compare the disk models and mounts of sim-exec with ext4, XFS and real mounts"
run_filesystems() {
    KEEP=$reports/filesystems-kept step filesystems exec/ci/disk-model.sh "$(scaled 500 10)"
    KEEP=$reports/filesystems-fresh-kept survey filesystems-fresh exec/ci/disk-model.sh "$(scaled 500 10)" "$first"
    step mounts exec/ci/mounts.sh
}

part tcp "Compare TCP in sim-exec with two network namespaces"
run_tcp() {
    KEEP=$reports/tcp-kept step tcp exec/ci/tcp-model.sh
    KEEP=$reports/tcp-fresh-kept step tcp-fresh exec/ci/tcp-model.sh "$(scaled 32 16)" "$first" --report
    publish tcp '^[0-9]+ sequences'
    publish tcp-fresh '^([0-9]+ sequences|round )'
}

part portable "Replay packed runs as another user, and under another kernel and CPU model"
run_portable() {
    KEEP=$reports/portable-kept step portable exec/ci/portable.sh "$first"
    publish portable 'fingerprints match'
}

part containers "Build container images from packages, and run them from system files and Compose files"
run_containers() {
    # Both steps use the same images.
    if [ -z "${IMAGES:-}" ]; then
        IMAGES=$(mktemp -d)
        trap 'rm -rf "$IMAGES"' EXIT
        chmod 755 "$IMAGES"
    fi
    export IMAGES
    step containers exec/ci/containers.sh
    SCALE=$scale KEEP=$reports/compose-kept step compose exec/ci/compose.sh
}

part engine "Compare sim-exec with a Docker engine, and run the book's Compose example in one"
run_engine() {
    step engine exec/ci/docker.sh
    KEEP=$reports/compose-example-kept step compose-example exec/ci/compose-example.sh
}

part twins "Require each class of faults to find a faulty program, and to pass its correct twin"
run_twins() {
    # shellcheck source=/dev/null
    source ci/steps/test-profile.sh
    ALL_SEEDS=1 step twins cargo test --quiet --locked -p gamekeeper-executables --test runs -- --include-ignored twins
}

part languages "Run the exceptions, SDKs, resolvers and test commands of common languages"
run_languages() {
    step exceptions exec/ci/exceptions.sh
    step services exec/ci/services.sh
    SCALE=$scale step build-tools exec/ci/build-tools.sh
}

part debugger "Debug runs of C, Rust and Go programs with gdb"
run_debugger() { step debugger exec/ci/debugger.sh; }

part examples "Sweep the examples of other systems, and require the results that they state"
run_examples() {
    local examples example
    examples=$(exec/ci/examples.sh --list | grep -vx gamekeeper)
    for example in $examples; do
        export EXAMPLES=$example SCALE=$scale
        KEEP=$reports/examples-kept step "example-$example" exec/ci/examples.sh 10
        KEEP=$reports/examples-fresh-kept survey "example-$example-fresh" exec/ci/examples.sh 500 "$first"
        publish "example-$example-fresh" 'have the expected violation'
    done
    SCALE=$scale KEEP=$reports/zookeeper-kept step zookeeper-command exec/ci/zookeeper.sh
    step setup-cache exec/ci/setup-cache.sh "$(scaled 20 2)" "$first"
}

part procedures "Sweep the server's executable during restores, upgrades and other operator procedures"
run_procedures() {
    EXAMPLES=gamekeeper SCALE=$scale KEEP=$reports/examples-kept step procedures exec/ci/examples.sh 500 "$first"
    publish procedures 'have the expected violation'
}

part servers "Start, kill and restart common servers in sim-exec"
run_servers() { SCALE=$scale KEEP=$reports/servers-kept step servers exec/ci/servers.sh; }

part suites "Compare the tests of CPython and Go in sim-exec with a native run"
run_suites() {
    SCALE=$scale step suites exec/ci/suites.sh
    publish suites 'tests pass natively'
}

part explore "Try the crash points of the server and of the stores in exec/examples/"
run_explore() {
    export SCALE=$scale KEEP=$reports/explore-kept
    step explore-defects exec/ci/explore.sh defects
    SEED=$first survey explore-sound exec/ci/explore.sh sound
    SEED=$first step explore-server exec/ci/explore.sh server
    SEED=$first step explore-planted exec/ci/explore.sh planted
    publish explore-defects 'found by seed'
    publish explore-planted 'found by seed'
}

part amplify "Turn bugs of the examples into regression tests, and sweep them after an edit and a fix"
run_amplify() {
    SCALE=$scale KEEP=$reports/amplify-kept step amplify exec/ci/amplify.sh
    publish amplify 'after an unrelated edit'
}

part clusters "Sweep the replicated systems in exec/examples/clusters"
run_clusters() {
    export SCALE=$scale KEEP=$reports/clusters-kept
    step clusters-defects exec/ci/clusters.sh defects
    SEED=$first survey clusters-sound exec/ci/clusters.sh sound
    SEED=$first step clusters-server exec/ci/clusters.sh server
    publish clusters-defects 'found by seed'
    publish clusters-sound 'found by seed'
}

part panel "Measure the CPU time to find published bugs in other systems"
run_panel() {
    install_packages python3
    build_release
    # SCALE applies only to the rare bugs, because a miss of any other fails the part.
    step panel exec/examples/known-bugs/run.py --sim "$release/sim-exec" \
        --rare-seeds "$(scaled 200 1)" --out "$reports/panel-kept"
    publish panel '^\|'
}

# shellcheck shell=bash disable=SC2154
# The parts of the nightly run that test `sim-exec`. ci/nightly.sh sources this file.

part filesystems "Compares the disk models of sim-exec with ext4 and XFS"
# Compares the disk models of sim-exec with ext4 and XFS.
run_filesystems() {
    KEEP=$reports/filesystems-kept step filesystems ci/harness/disk-model.sh "$(scaled 1000 10)" "$first"
}

part tcp "Compares TCP in sim-exec with two network namespaces"
# Compares TCP in sim-exec with two network namespaces. Fails without root.
run_tcp() { KEEP=$reports/tcp-kept step tcp ci/harness/tcp-model.sh "$(scaled 32 16)" "$first"; }

part portable "Replays packed runs as another user, and under another kernel and CPU model"
# Replays packed runs as another user, and under another kernel and CPU model. Fails without root.
run_portable() { KEEP=$reports/portable-kept step portable ci/harness/portable.sh "$first"; }

part containers "Builds container images from packages, and runs systems from them"
# Builds container images from packages, and runs systems from them. Fails without root.
run_containers() {
    step mounts ci/harness/mounts.sh
    step containers ci/harness/containers.sh
}

part compose "Runs Compose files: the cases in ci/harness/compose, examples/compose, and the server's own"
# Runs Compose files: the cases in ci/harness/compose, examples/compose, and the server's own. Fails without root.
run_compose() { SEED=$first SCALE=$scale KEEP=$reports/compose-kept step compose ci/harness/compose.sh; }

part engine "Compares the simulator with a real Docker engine, with both of its image stores"
# Compares the simulator with a real Docker engine, with both of its image stores. Fails without root.
run_engine() { step engine ci/harness/docker.sh; }

part examples "Sweeps the system files in examples/, each of which states its expected result"
# Sweeps the system files in examples/, each of which states its expected result.
run_examples() {
    ALL_SEEDS=1 step twins cargo test --quiet --locked -p gamekeeper-executables --test runs twins
    step setup-cache ci/harness/setup-cache.sh "$(scaled 20 2)" "$first"
    step exceptions ci/harness/exceptions.sh
    step build-tools ci/harness/build-tools.sh
    step services ci/harness/services.sh
    step debugger ci/harness/debugger.sh
    KEEP=$reports/examples-kept \
        step examples ci/harness/examples.sh $((500 * scale / 100 + 1)) "$first"
}

part servers "Starts, kills and restarts common servers in sim-exec"
# Starts, kills and restarts common servers in sim-exec.
run_servers() { SEED=$first SCALE=$scale KEEP=$reports/servers-kept step servers ci/harness/servers.sh; }

part suites "Compares the tests of CPython and Go in sim-exec with a native run"
# Compares the tests of CPython and Go in sim-exec with a native run. Fails without root.
run_suites() { SCALE=$scale step suites ci/harness/suites.sh; }

part explore "Tries the crash points of the server and of the stores in examples/"
# Tries the crash points of the server and of the stores in examples/.
run_explore() { SEED=$first SCALE=$scale KEEP=$reports/explore-kept step explore ci/harness/explore.sh; }

part amplify "Turns bugs of the examples into regression tests, and sweeps them after an edit and a fix"
run_amplify() { SEED=$first SCALE=$scale KEEP=$reports/amplify-kept step amplify ci/harness/amplify.sh; }

part clusters "Sweeps the replicated systems in examples/clusters"
# Sweeps the replicated systems in examples/clusters.
run_clusters() { SEED=$first SCALE=$scale KEEP=$reports/clusters-kept step clusters ci/harness/clusters.sh; }

part panel "Measures the CPU time to find published bugs in other systems"
# Measures the CPU time to find published bugs in other systems. SCALE reduces the number of bugs and
# not their budget, because a miss fails the part.
run_panel() {
    local names
    mapfile -t names < <(sed -n 's/^\[\(.*\)]$/\1/p' examples/known-bugs/panel.toml)
    install_packages python3
    step panel examples/known-bugs/run.py --first "$first" --out "$reports/panel-kept" \
        "${names[@]:0:$(scaled ${#names[@]} 1)}"
    grep '^|' "$reports/panel.txt" >"$reports/panel-figures" || true
}

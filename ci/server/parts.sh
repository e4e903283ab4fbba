# shellcheck shell=bash disable=SC2154
# The parts of the nightly run that test real server processes. ci/nightly.sh sources this file.

part crashes "Runs three real servers, which are killed every few seconds and restarted immediately"
# Runs three real servers, which are killed every few seconds and restarted immediately.
run_crashes() {
    SERVER=${CARGO_TARGET_DIR:-target}/release/gamekeeper KEEP=$reports/crashes-kept \
        step crashes ci/server/apache.sh "$(scaled 600 30)" "$((first % 30000))"
}

part changes "Runs the procedures in docs/OPERATING.md while a client writes"
# Runs the procedures in docs/OPERATING.md while a client writes.
run_changes() {
    step changes e2e changes
    cat "$reports/changes.txt"
}

part upgrade "Upgrades real servers from the previous release and rolls them back, while clients write"
# Upgrades real servers from the previous release and rolls them back, while clients write. The part
# `examples` does the same in the simulator.
upgrade_tests() { ci/server/previous-release.sh && e2e upgrade; }
run_upgrade() { step upgrade upgrade_tests; }

part leaders "Checks that a leader failure is invisible to clients of the other servers, including ClickHouse if it is installed"
# Checks that a leader failure is invisible to clients of the other servers, including ClickHouse if
# it is installed.
run_leaders() {
    install_packages clickhouse-server
    step leaders e2e leaders
    cat "$reports/leaders.txt"
}

part faults "Tests real servers under partitions, network delay, slow disks and DNS outages"
# Tests real servers under partitions, network delay, slow disks and DNS outages. Fails without root.
run_faults() {
    install_packages iproute2
    SEED=$first KEEP=$reports/faults-kept step faults e2e faults
    cat "$reports/faults.txt"
}

part fuzz "Fuzzes every decoder"
# Fuzzes every decoder. Needs the nightly toolchain and cargo-fuzz.
run_fuzz() {
    local target
    for target in ci/fuzz/fuzz_targets/*.rs; do
        target=$(basename "$target" .rs)
        step "$target" cargo +nightly fuzz run --fuzz-dir ci/fuzz -O "$target" -- \
            -max_total_time=$((600 * scale / 100 + 1)) -artifact_prefix="$(realpath "$reports")/$target-"
    done
}

part hostile "Sends malformed input to every port for an hour"
# Sends malformed input to every port for an hour.
run_hostile() { HOSTILE_SECONDS=$((36 * scale)) step hostile ci/server/clients.sh -k test_hostile; }

part waits "Checks that one client's expensive requests cannot delay other clients for long"
# Checks that one client's expensive requests cannot delay other clients for long.
run_waits() { WAITS_SECONDS=$(scaled 10 2) step waits e2e waits; }

part load "Checks that the limits do not reject heavy but legitimate workloads"
# Checks that the limits do not reject heavy but legitimate workloads.
load_tests() { ci/server/install-clients.sh && e2e load; }
run_load() { LOAD_PERCENT=$((scale < 100 ? scale : 100)) step load load_tests; }

part imports "Imports the files of a real Apache ZooKeeper, and limits the CPU time for a million znodes"
# Imports the files of a real Apache ZooKeeper, and limits the CPU time for a million znodes.
apache_files() { ci/server/install-clients.sh && SEED=$first e2e import; }
run_imports() {
    step imports apache_files
    step import-speed ci/server/import-speed.py "${CARGO_TARGET_DIR:-target}/release/gamekeeper"
}

part takeover "Takes over Apache ZooKeeper ensembles under writing clients, and kills a server at each step"
# Takes over Apache ZooKeeper ensembles under writing clients, and kills a server at each step.
takeover_tests() { ci/server/install-clients.sh && e2e takeover; }
run_takeover() { TAKEOVER_NODES=${TAKEOVER_NODES:-$(scaled 100000 5000)} step takeover takeover_tests; }

part disks "Fills real file systems, and checks that deleting znodes makes the ensemble writable again"
# Fills real file systems, and checks that deleting znodes makes the ensemble writable again.
# Fails without root.
run_disks() {
    install_packages iproute2
    step disks e2e full_disks
}

part memory "Overloads servers that have a memory limit"
# Overloads servers that have a memory limit. Fails without root.
run_memory() { step memory e2e memory; }

part deployments "Starts ensembles from the configurations that deployment tools generate"
# Starts ensembles from the configurations that deployment tools generate.
generated_configurations() { ci/server/install-kerberos.sh && e2e deployments; }
run_deployments() { step deployments generated_configurations; }

part kerberos "Authenticates real clients with a real KDC, and compares their identities with Apache ZooKeeper's"
# Authenticates real clients with a real KDC, and compares their identities with Apache ZooKeeper's.
kerberos_tests() { ci/server/install-kerberos.sh && e2e kerberos; }
run_kerberos() { step kerberos kerberos_tests; }

part compare "Gamekeeper and Apache ZooKeeper must respond identically to random requests"
# Gamekeeper and Apache ZooKeeper must respond identically to random requests.
run_compare() {
    install_packages default-jre-headless python3-venv
    step compare ci/server/compare.sh "$first" $((20 * scale / 100 + 1))
}

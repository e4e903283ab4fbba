# shellcheck shell=bash disable=SC2154 # ci/weekly.sh sets the variables
# The parts of the weekly run that test the server outside the simulator. ci/weekly.sh sources this file.

# [PACKAGE…]: installs Apache ZooKeeper's server and Java client, and these packages. The tests need a
# JDK, because they run Java source files.
install_apache() { install_packages default-jdk-headless libzookeeper-java "$@"; }

part fuzz "Fuzz every decoder"
run_fuzz() {
    local source name
    for source in ci/fuzz/fuzz_targets/*.rs; do
        name=$(basename "$source" .rs)
        step "$name" ci/fuzz/run.sh "$name" -seed="$first" -max_total_time="$(scaled 600 5)" \
            -artifact_prefix="$reports/$name-"
    done
}

part waits "Check that one client's expensive requests do not delay other clients for long"
run_waits() {
    WAITS_SECONDS=$(scaled 10 2) step waits e2e waits
    publish waits '(max latency|fixed workload): +[0-9]'
}

part load "Check that no limit rejects a heavy but legitimate workload"
run_load() {
    install_apache libcurator-recipes-java openssl
    LOAD_PERCENT=$((scale < 100 ? scale : 100)) step load e2e load
}

part hostile "Send malformed input to every port for an hour"
run_hostile() {
    install_packages openssl
    SEED=$first HOSTILE_SECONDS=$(scaled 3600 10) step hostile e2e hostile
}

part crashes "Kill one of three servers every few seconds, and check the clients' histories"
run_crashes() {
    build_release
    BIN=$release SERVER=$release/gamekeeper KEEP=$reports/crashes-kept \
        step crashes ci/server/apache.sh "$(scaled 600 30)" "$first"
}

part faults "Inject partitions, network delay, slow disks and DNS outages"
run_faults() {
    install_packages iproute2
    SEED=$first KEEP=$reports/faults-kept step faults e2e faults
    publish faults ' ok +[a-z]'
}

part backoff "Check that the cap on TCP's back-off shortens a partition, and does not harm a link with jitter"
run_backoff() {
    if [ ! -e /proc/sys/net/ipv4/tcp_rto_max_ms ]; then
        skip backoff "this kernel lacks TCP_RTO_MAX_MS, which needs Linux 6.15"
        return
    fi
    install_apache iproute2
    step backoff e2e backoff
    publish backoff ', round [0-9]+: '
}

part disks "Fill the servers' file systems, and recover by deleting znodes"
run_disks() {
    install_packages iproute2
    step disks e2e full_disks
}

part memory "Overload servers that have a memory limit"
run_memory() { step memory e2e memory; }

part changes "Follow the procedures in docs/operating/overview.md while a client writes"
run_changes() {
    step changes e2e changes
    publish changes 'longest pause: [0-9]'
}

part leaders "Check that a failover only delays the followers' clients, including ClickHouse"
run_leaders() {
    install_packages clickhouse-server
    FAILOVERS=$(scaled 8 1) step leaders e2e leaders
    publish leaders 'longest (wait|pause) [0-9]'
}

# The part `procedures` does the same in the simulator.
part upgrade "Upgrade from the previous release and roll back, while a client writes"
run_upgrade() {
    ci/server/previous-release.sh
    step upgrade e2e upgrade
}

part imports "Import the files of Apache ZooKeeper, and limit the relative CPU time and memory for a million znodes"
run_imports() {
    install_apache libsnappy-java
    build_release
    SEED=$first step imports e2e import
    step import-speed ci/server/import-speed.py "$release/gamekeeper"
    publish import-speed 'import of a million znodes'
}

part takeover "Take over Apache ZooKeeper ensembles while clients write, and kill a server at each step"
run_takeover() {
    install_apache strace
    TAKEOVER_NODES=${TAKEOVER_NODES:-$(scaled 100000 5000)} step takeover e2e takeover
}

part compare "Compare the responses to random requests with Apache ZooKeeper's"
run_compare() { step compare ci/server/compare.sh "$first" "$(scaled 20 2)"; }

part availability "Compare what clients observe under faults with Apache ZooKeeper's recorded figures"
run_availability() {
    install_packages python3
    build_release
    step availability ci/twin/compare.py --binaries "$release" --out "$reports/availability-kept"
    publish availability
}

part features "Measure every feature at two sizes, and compare the server's CPU time with Apache ZooKeeper's"
run_features() {
    install_apache libnetty-java openssl time
    build_release
    step features bench/scale.py --binaries "$release" --rounds "$(scaled 5 1)" --out "$reports/features-kept"
    publish features '^(\||FAIL)'
}

part deployments "Start ensembles from the configurations that deployment tools generate"
run_deployments() {
    install_apache krb5-admin-server krb5-kdc openssl
    step deployments e2e deployments
}

part kerberos "Authenticate clients with MIT Kerberos, and compare their identities with Apache ZooKeeper's"
run_kerberos() {
    ci/server/install-kerberos.sh
    step kerberos e2e kerberos
}

#!/usr/bin/env bash
# The nightly checks: new seeds, crash tests of real servers, all mutants, and every other check
# that is too slow for ci/check.sh. Every part runs, even if an earlier part failed.
# .github/workflows/nightly.yml schedules the parts.
#
#   ci/nightly.sh              everything, which takes many hours
#   ci/nightly.sh sweeps …     only these parts
#   ci/nightly.sh --list       print the names of the parts
#
#   FIRST=700000 ci/nightly.sh     start at this seed (default: a different range each day)
#   SCALE=10 ci/nightly.sh         run this percentage of the seeds, durations and mutants
#   NIGHT=runs/mine ci/nightly.sh  write failures and reports here (default: runs/night-DATE)
#   DEFAULT_SWEEP=no ci/nightly.sh omit the sweep at the default fault intensity
#
# Writes report.txt, which lists each sweep failure and when it first appeared, the simulation speed,
# and the result of each part. Exit code: 0 if everything passed except the failures in
# ci/known-failures.txt, 1 if a part failed (see its report), and 2 for a usage error.
set -euo pipefail
cd "$(dirname "$0")/.."

known="sweeps logless scenarios zab coverage determinism speed criterion crashes changes leaders faults fuzz hostile waits load"
known+=" imports takeover upgrade disks memory deployments image chart job harness alerts kerberos page published crate porcupine compare rustdoc advisories filesystems tcp portable containers compose engine examples explore clusters panel mutants score servers suites"
if [ "$*" = --list ]; then
    tr ' ' '\n' <<<"$known"
    exit
fi
parts=${*:-$known}
for part in $parts; do
    case " $known " in
    *" $part "*) ;;
    *) echo "ci/nightly.sh: unknown part \`$part\`; expected one of $known" >&2; exit 2 ;;
    esac
done

# Each day has its own range of 100,000 seeds.
first=${FIRST:-$(($(date -u +%s) / 86400 % 100000 * 100000))}
scale=${SCALE:-100}
for number in "$first" "$scale"; do
    case $number in '' | *[!0-9]*) echo "ci/nightly.sh: \`$number\` is not a number" >&2; exit 2 ;; esac
done
reports=${NIGHT:-runs/night-$(date -u +%F)}
mkdir -p "$reports"

cargo build --release --quiet --locked --bins
sim=$reports/sim
failed=()

# NAME COMMAND…: runs the command, saves its output, and records whether it failed.
part() {
    local name=$1 begun=$SECONDS code=0
    shift
    "$@" >"$reports/$name.txt" 2>&1 || code=$?
    printf '%-14s %5d s  exit code %d  %s\n' "$name" $((SECONDS - begun)) $code \
        "$(head -n 1 "$reports/$name.txt")" | tee -a "$reports/parts"
    [ $code -eq 0 ] || failed+=("$name")
}

# AMOUNT MINIMUM: prints SCALE percent of the amount, but at least the minimum.
scaled() { echo $(($1 * scale / 100 > $2 ? $1 * scale / 100 : $2)); }

# PACKAGE…: installs the Debian packages that are missing. A failure is only a warning, because the
# system may provide the same tools in another way.
install_packages() { ci/steps/install-packages.sh "$@" || true; }

# Builds the simulator with overflow checks, and keeps it beside the failures that it finds.
build_sim() {
    cargo build --profile checked --quiet --locked --bin sim
    cp "${CARGO_TARGET_DIR:-target}/checked/sim" "$sim"
}

# NAME FLAG…: runs a sweep in its own directory. The verdicts of all sweeps are evaluated at the
# end.
sweep() {
    local name=$1
    shift
    build_sim
    part "$name" swept "$sim" sweep --out "$reports/sweeps/$name" "$@"
}
# COMMAND…: runs a sweep. Exit codes 1 and 3 are verdicts, which `summary` evaluates, not errors.
swept() { "$@" || case $? in 1 | 3) ;; *) return 1 ;; esac; }

# NAME COUNT OFFSET [FLAG…]: sweeps COUNT seeds, from this offset in the range of the nightly run.
seeds() {
    local name=$1 count=$(($2 * scale / 100 + 1)) from=$((first + $3))
    shift 3
    sweep "$name" --seeds "$from..$((from + count))" "$@"
}

sweeps() {
    if [ "${DEFAULT_SWEEP:-}" != no ]; then seeds default 6000 0; fi
    seeds intensity-3 3000 20000 --intensity 3
    seeds intensity-8 500 40000 --intensity 8
    seeds gentle 500 60000 --intensity 0.3
}

# Checks runs from the client history alone, as for a real cluster.
logless() {
    KEEP=$reports/logless part logless ci/simulator/logless.sh $((1000 * scale / 100 + 1)) $((first + 80000))
    KEEP=$reports/logless part logless-3 ci/simulator/logless.sh $((500 * scale / 100 + 1)) $((first + 85000)) 3
}

scenarios() {
    local directory
    for directory in scenarios scenarios/regressions; do
        compgen -G "$directory/*.toml" >/dev/null || continue
        sweep "$(basename "$directory")" --seeds "$first..$((first + 100 * scale / 100 + 1))" --scenario "$directory"
    done
    KEEP=$reports/negative part negative ci/simulator/negative.sh 20 "$first"
}

# Runs the randomised Zab tests with far more seeds than ci/check.sh, and all exhaustive searches.
zab() {
    ZAB_SEEDS=$first..$((first + 10000 * scale / 100 + 1)) \
        part zab cargo test --profile checked --quiet --locked -p gamekeeper-core --lib -- \
        --include-ignored random_runs every_order_test
}

# Lists the lines of `core` that generated seeds do not execute.
coverage() {
    install_packages llvm-22 python3
    part coverage ci/simulator/coverage.py --seeds "$first..$((first + $(scaled 1000 10)))" --out "$reports/coverage"
}

determinism() { part determinism ci/simulator/determinism.sh $((200 * scale / 100 + 1)) $((first + 90000)); }

# Requires at least 60 seeds per minute of CPU time.
fast_enough() {
    swept "${CARGO_TARGET_DIR:-target}/release/sim" sweep --seeds "$((first + 95000))..$((first + 95001 + scale))" --out "$reports/speed" |
        grep ^speed | tee "$reports/speed-figures"
    awk '{ exit !($2 >= 60) }' "$reports/speed-figures"
}
speed() {
    part speed fast_enough
    part scaling cargo test --release --quiet --locked -p gamekeeper-core --test integration -- \
        --ignored --nocapture scaling
}

# Benchmarks the commit path at this commit and at the previous one, and reports the ratio.
criterion() { part criterion ci/simulator/criterion.sh; }

# Runs three real servers, which are killed every few seconds and restarted immediately.
crashes() {
    SERVER=${CARGO_TARGET_DIR:-target}/release/gamekeeper KEEP=$reports/crashes-kept \
        part crashes ci/server/apache.sh "$(scaled 600 30)" "$((first % 30000))"
}

# NAME [WRAPPER…]: runs the nightly tests in ci/e2e/test_NAME.py against the built server.
e2e() {
    local venv=${CARGO_TARGET_DIR:-target}/clients
    install_packages python3-venv
    python3 -m venv "$venv" &&
        "$venv/bin/pip" install -q --disable-pip-version-check kazoo==2.11.0 pytest==9.2.0 zookeeper-utils==0.0.3 pyyaml==6.0.5 &&
        PYTHONDONTWRITEBYTECODE=1 "${@:2}" "$venv/bin/pytest" -q -s -p no:cacheprovider -m nightly "ci/e2e/test_$1.py"
}

# Runs the procedures in docs/OPERATING.md while a client writes.
changes() {
    part changes e2e changes
    cat "$reports/changes.txt"
}

# Upgrades real servers from the previous release and rolls them back, while clients write. The part
# `examples` does the same in the simulator.
upgrade_tests() { ci/server/previous-release.sh && e2e upgrade; }
upgrade() { part upgrade upgrade_tests; }

# Checks that a leader failure is invisible to clients of the other servers, including ClickHouse if
# it is installed.
leaders() {
    install_packages clickhouse-server
    part leaders e2e leaders
    cat "$reports/leaders.txt"
}

# Tests real servers under partitions, network delay, slow disks and DNS outages. Fails without root.
faults() {
    install_packages iproute2
    SEED=$first KEEP=$reports/faults-kept part faults e2e faults
    cat "$reports/faults.txt"
}

# Fuzzes every decoder. Needs the nightly toolchain and cargo-fuzz.
fuzz() {
    local target
    for target in ci/fuzz/fuzz_targets/*.rs; do
        target=$(basename "$target" .rs)
        part "$target" cargo +nightly fuzz run --fuzz-dir ci/fuzz -O "$target" -- \
            -max_total_time=$((600 * scale / 100 + 1)) -artifact_prefix="$(realpath "$reports")/$target-"
    done
}

# Sends malformed input to every port for an hour.
hostile() { HOSTILE_SECONDS=$((36 * scale)) part hostile ci/server/clients.sh -k test_hostile; }

# Checks that one client's expensive requests cannot delay other clients for long.
waits() { WAITS_SECONDS=$(scaled 10 2) part waits e2e waits; }

# Checks that the limits do not reject heavy but legitimate workloads.
load_tests() { ci/server/install-clients.sh && e2e load; }
load() { LOAD_PERCENT=$((scale < 100 ? scale : 100)) part load load_tests; }

# Imports the files of a real Apache ZooKeeper, and limits the CPU time for a million znodes.
apache_files() { ci/server/install-clients.sh && SEED=$first e2e import; }
imports() {
    part imports apache_files
    part import-speed ci/server/import-speed.py "${CARGO_TARGET_DIR:-target}/release/gamekeeper"
}

# Takes over Apache ZooKeeper ensembles under writing clients, and kills a server at each step.
takeover_tests() { ci/server/install-clients.sh && e2e takeover; }
takeover() { TAKEOVER_NODES=${TAKEOVER_NODES:-$(scaled 100000 5000)} part takeover takeover_tests; }

# Fills real file systems, and checks that deleting znodes makes the ensemble writable again.
# Fails without root.
disks() {
    install_packages iproute2
    part disks e2e full_disks
}

# Overloads servers that have a memory limit. Fails without root.
memory() { part memory e2e memory; }

# Starts ensembles from the configurations that deployment tools generate.
generated_configurations() { ci/server/install-kerberos.sh && e2e deployments; }
deployments() { part deployments generated_configurations; }

# Builds the container image, and uses it in place of the `zookeeper` image. Fails without root.
image_tests() { install_packages iproute2 && ci/server/install-clients.sh && ci/packages/image.sh && e2e image; }
image() { part image image_tests; }

# Runs the Helm chart on the cluster that KUBECONFIG names, with the image IMAGE. Without KUBECONFIG,
# it builds the image and starts a cluster, which needs root and cgroup v1.
chart_tests() (
    install_packages default-jre-headless libzookeeper-java
    ci/steps/install-tools.sh || exit
    PATH=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools/bin"):$PATH
    PYTEST_ADDOPTS="${PYTEST_ADDOPTS:-} --basetemp=$(realpath "$reports")/chart-kept"
    export PYTEST_ADDOPTS
    if [ -n "${KUBECONFIG:-}" ]; then
        e2e chart
    else
        image=$(ci/packages/image.sh) && ci/packages/cluster.sh up || exit
        trap 'ci/packages/cluster.sh down' EXIT
        ci/packages/cluster.sh load "$image/gamekeeper.tar" && e2e chart ci/packages/cluster.sh run
    fi
)
chart() { part chart chart_tests; }

# Runs the harness's Kubernetes Job. The cluster is chosen as for `chart`.
job_tests() (
    install_packages jq
    if [ -n "${KUBECONFIG:-}" ]; then
        ci/packages/job.sh "$reports/job-kept"
    else
        image=$(ci/packages/image.sh --harness) && ci/packages/cluster.sh up || exit
        trap 'ci/packages/cluster.sh down' EXIT
        ci/packages/cluster.sh load "$image/counter.tar" && ci/packages/cluster.sh run ci/packages/job.sh "$reports/job-kept"
    fi
)
job() { part job job_tests; }

# Tests the harness's packages, its tutorial and its GitHub Action.
harness() { part harness ci/packages/harness.sh; }

# Tests the alert rules, and checks the copy that the Helm chart installs.
alert_tests() {
    install_packages prometheus
    promtool test rules packaging/monitoring/alerts.test.yml && ci/steps/install-tools.sh &&
        PATH=$PATH:${CARGO_TARGET_DIR:-target}/tools/bin helm template packaging/helm/gamekeeper \
            --values ci/packages/chart-values.yaml --show-only templates/monitoring.yaml |
        sed -n '/^  groups:/,/^---/p' | promtool check rules /dev/stdin
}
alerts() { part alerts alert_tests; }

# Authenticates real clients with a real KDC, and compares their identities with Apache ZooKeeper's.
kerberos_tests() { ci/server/install-kerberos.sh && e2e kerberos; }
kerberos() { part kerberos kerberos_tests; }

# Tests the HTML report of a failing run in a browser.
page() { part page ci/simulator/page.sh; }

# Published Jepsen histories must get their known verdicts.
published() { part published ci/simulator/published.sh; }

# The checker crate must build and pass its tests outside the workspace.
crate() { part crate ci/packages/crate.sh; }

# histcheck and Porcupine must agree. The histories are short, so that Porcupine needs little memory.
porcupine() {
    install_packages golang-go
    part porcupine ci/simulator/porcupine.sh 5 10000 "$(scaled 3 1)"
}

# Gamekeeper and Apache ZooKeeper must respond identically to random requests.
compare() {
    install_packages default-jre-headless python3-venv
    part compare ci/server/compare.sh "$first" $((20 * scale / 100 + 1))
}

rustdoc() { RUSTDOCFLAGS="--cfg madsim -D warnings" part rustdoc cargo doc --workspace --no-deps --locked --keep-going; }

# Fetches the RustSec advisory database, so it needs internet access.
check_advisories() {
    ci/steps/install-tools.sh &&
        PATH=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools/bin"):$PATH cargo deny --locked check advisories
}
advisories() { part advisories check_advisories; }

# Compares the disk models of sim-exec with ext4 and XFS.
filesystems() {
    KEEP=$reports/filesystems-kept part filesystems ci/harness/disk-model.sh "$(scaled 1000 10)" "$first"
}

# Compares TCP in sim-exec with two network namespaces. Fails without root.
tcp() { KEEP=$reports/tcp-kept part tcp ci/harness/tcp-model.sh "$(scaled 32 16)" "$first"; }

# Replays packed runs as another user, and under another kernel and CPU model. Fails without root.
portable() { KEEP=$reports/portable-kept part portable ci/harness/portable.sh "$first"; }

# Builds container images from packages, and runs systems from them. Fails without root.
containers() {
    part mounts ci/harness/mounts.sh
    part containers ci/harness/containers.sh
}

# Runs Compose files: the cases in ci/harness/compose, examples/compose, and the server's own. Fails without root.
compose() { SEED=$first SCALE=$scale KEEP=$reports/compose-kept part compose ci/harness/compose.sh; }

# Compares the simulator with a real Docker engine, with both of its image stores. Fails without root.
engine() { part engine ci/harness/docker.sh; }

# Sweeps the system files in examples/, each of which states its expected result.
examples() {
    ALL_SEEDS=1 part twins cargo test --quiet --locked -p gamekeeper-executables --test runs twins
    part setup-cache ci/harness/setup-cache.sh "$(scaled 20 2)" "$first"
    part exceptions ci/harness/exceptions.sh
    part build-tools ci/harness/build-tools.sh
    part services ci/harness/services.sh
    part debugger ci/harness/debugger.sh
    KEEP=$reports/examples-kept \
        part examples ci/harness/examples.sh $((500 * scale / 100 + 1)) "$first"
}

# Starts, kills and restarts common servers in sim-exec.
servers() { SEED=$first SCALE=$scale KEEP=$reports/servers-kept part servers ci/harness/servers.sh; }

# Compares the tests of CPython and Go in sim-exec with a native run. Fails without root.
suites() { SCALE=$scale part suites ci/harness/suites.sh; }

# Tries the crash points of the server and of the stores in examples/.
explore() { SEED=$first SCALE=$scale KEEP=$reports/explore-kept part explore ci/harness/explore.sh; }

# Sweeps the replicated systems in examples/clusters.
clusters() { SEED=$first SCALE=$scale KEEP=$reports/clusters-kept part clusters ci/harness/clusters.sh; }

# Measures the CPU time to find published bugs in other systems. SCALE reduces the number of bugs and
# not their budget, because a miss fails the part.
panel() {
    local names
    mapfile -t names < <(sed -n 's/^\[\(.*\)]$/\1/p' examples/known-bugs/panel.toml)
    install_packages python3
    part panel examples/known-bugs/run.py --first "$first" --out "$reports/panel-kept" \
        "${names[@]:0:$(scaled ${#names[@]} 1)}"
    grep '^|' "$reports/panel.txt" >"$reports/panel-figures" || true
}

# SCALE reduces the number of mutants and not of seeds, because a mutant may survive a short sweep.
mutants() {
    local names
    mapfile -t names < <(basename -s .patch ci/mutants/*.patch)
    install_packages python3
    part mutants ci/mutants.sh --first "$first" --seeds 1000 "${names[@]:0:$(scaled ${#names[@]} 3)}"
}

# Scores the simulator on a fresh draw of random mutants. Survivors are reported, and do not fail the part.
random_mutants() {
    ci/random-mutants.sh --draw "$first" --count "$(scaled 60 3)" && ci/random-mutants.sh --test
}
score() {
    install_packages python3-venv
    part score random_mutants
    grep -E '^(survived|not reached|[0-9]+ random mutants)' "$reports/score.txt" >"$reports/score-figures" || true
}

# Summarises the failures of all sweeps in this nightly run, and when each first appeared.
summary() {
    "$sim" merge "$reports/sweeps" --history "$(dirname "$reports")/nights.jsonl" \
        --nightly-run "$(basename "$reports")" --known ci/known-failures.txt
}

echo "seeds from $first, reports in $reports"
rm -f "$reports/parts"
for wanted in $parts; do "$wanted"; done
[ ! -d "$reports/sweeps" ] || part summary summary
{
    echo "$(basename "$reports"): seeds from $first, revision $(git rev-parse --short=12 HEAD)"
    cat "$reports/summary.txt" "$reports/"{speed,panel,score}-figures "$reports/criterion.txt" "$reports/coverage.txt" 2>/dev/null || true
    printf '\n'
    cat "$reports/parts"
} >"$reports/report.txt"
echo "written: $reports/report.txt"
if [ ${#failed[@]} -gt 0 ]; then
    echo "failed: ${failed[*]}" | tee -a "$reports/report.txt"
    exit 1
fi

# shellcheck shell=bash disable=SC2154 # ci/weekly.sh sets the variables
# The parts of the weekly run that test what users install. ci/weekly.sh sources this file.

# COMMAND…: runs a command that needs one of the tools of ci/steps/install-tools.sh.
with_tools() {
    ci/steps/install-tools.sh >&2
    PATH=$target/tools/bin:$PATH "$@"
}

part image "Build the container image, and use it in place of the zookeeper image"
run_image() {
    install_packages default-jre-headless libzookeeper-java iproute2 openssl
    ci/packages/image.sh >/dev/null
    step image e2e image
}

part chart "Run the Helm chart and its documented procedures on Kubernetes"
run_chart() {
    install_packages default-jre-headless libzookeeper-java openssl
    PYTEST_ADDOPTS="${PYTEST_ADDOPTS:-} --basetemp=$(realpath "$reports")/chart-kept" \
        step chart e2e chart ci/packages/with-cluster.sh gamekeeper
}

part job "Run a sweep as a Kubernetes Job, and delete one of its pods"
run_job() {
    install_packages jq
    # With fewer seeds, the pod could finish before it is deleted.
    SEEDS=$(scaled 200 80) step job ci/packages/with-cluster.sh counter exec/ci/job.sh "$reports/job-kept"
}

part tutorial "Test sim-exec's packages, its tutorial and the script of its GitHub Action"
run_tutorial() {
    install_packages redis-server python3-redis
    step tutorial exec/ci/packages.sh
}

part sim-package "Run, replay and sweep with the archive and the Debian package of sim"
run_sim-package() { step sim-package ci/packages/sim.sh; }

part alerts "Test the alert rules, and check the copy that the Helm chart installs"
check_chart_alerts() {
    with_tools helm template packaging/helm/gamekeeper --values ci/packages/chart-values.yaml \
        --show-only templates/monitoring.yaml | sed -n '/^  groups:/,/^---/p' |
        promtool check rules /dev/stdin | grep -E 'SUCCESS: [1-9][0-9]* rules'
}
run_alerts() {
    install_packages prometheus
    step alerts promtool test rules packaging/monitoring/alerts.test.yml
    step chart-alerts check_chart_alerts
}

part tests "Run the README's plain cargo test, and then the tests at full size with those that CI omits"
run_tests() {
    step tests env -u FULL_TESTS cargo test --workspace --locked
    step tests-full ci/steps/tests.sh --all
}

part crate "Package the checker's crate, and test it outside the workspace"
run_crate() { step crate ci/packages/crate.sh; }

part rustdoc "Build the API documentation, and fail on any warning"
run_rustdoc() { RUSTDOCFLAGS="--cfg madsim -D warnings" step rustdoc cargo doc --workspace --no-deps --locked --keep-going; }

part advisories "Check the dependencies against the RustSec database, which needs the internet"
run_advisories() { step advisories with_tools cargo deny --locked check advisories; }

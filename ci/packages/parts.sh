# shellcheck shell=bash disable=SC2154
# The parts of the nightly run that test what users install. ci/nightly.sh sources this file.

part image "Builds the container image, and uses it in place of the zookeeper image"
# Builds the container image, and uses it in place of the `zookeeper` image. Fails without root.
image_tests() { install_packages iproute2 && ci/server/install-clients.sh && ci/packages/image.sh && e2e image; }
run_image() { step image image_tests; }

part chart "Runs the Helm chart on the cluster that KUBECONFIG names, with the image IMAGE"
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
run_chart() { step chart chart_tests; }

part job "Runs the harness's Kubernetes Job"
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
run_job() { step job job_tests; }

part tutorial "Tests the harness's packages, its tutorial and its GitHub Action"
# Tests the harness's packages, its tutorial and its GitHub Action.
run_tutorial() { step tutorial ci/packages/harness.sh; }

part alerts "Tests the alert rules, and checks the copy that the Helm chart installs"
# Tests the alert rules, and checks the copy that the Helm chart installs.
alert_tests() {
    install_packages prometheus
    promtool test rules packaging/monitoring/alerts.test.yml && ci/steps/install-tools.sh &&
        PATH=$PATH:${CARGO_TARGET_DIR:-target}/tools/bin helm template packaging/helm/gamekeeper \
            --values ci/packages/chart-values.yaml --show-only templates/monitoring.yaml |
        sed -n '/^  groups:/,/^---/p' | promtool check rules /dev/stdin
}
run_alerts() { step alerts alert_tests; }

part crate "The checker crate must build and pass its tests outside the workspace"
# The checker crate must build and pass its tests outside the workspace.
run_crate() { step crate ci/packages/crate.sh; }

part rustdoc ""
run_rustdoc() { RUSTDOCFLAGS="--cfg madsim -D warnings" step rustdoc cargo doc --workspace --no-deps --locked --keep-going; }

part advisories "Fetches the RustSec advisory database, so it needs internet access"
# Fetches the RustSec advisory database, so it needs internet access.
check_advisories() {
    ci/steps/install-tools.sh &&
        PATH=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools/bin"):$PATH cargo deny --locked check advisories
}
run_advisories() { step advisories check_advisories; }

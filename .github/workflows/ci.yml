# Runs the checks that every change must pass.
name: ci
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true
jobs:
  check:
    runs-on: ubuntu-latest
    # ci/check.sh takes up to 25 minutes, and needs another 45 to report a test that hangs.
    timeout-minutes: 75
    # The client tests install Debian packages, which requires root.
    container:
      image: rust:1.100-bookworm
      # The default seccomp profile forbids the personality(2) call that sim-exec needs.
      options: --init --security-opt seccomp=unconfined
    steps:
      # ci/steps/lint-scripts.sh compares its list of exemptions with the earlier versions.
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      # The checkout belongs to the runner's user, not to the container's root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: Swatinem/rust-cache@v2
      - run: .ci/run
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: runs
          path: runs
          if-no-files-found: ignore

  # A seed must produce the same run on every platform. The macOS and ARM jobs have not run yet.
  platform:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v6
      - run: rustup default 1.100
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.runner }}
      - run: |
          source ci/steps/test-profile.sh
          cargo run --locked --profile test --bin sim -- sweep --seeds 0..50 --out results
      - uses: actions/upload-artifact@v7
        with:
          name: results-${{ matrix.runner }}
          path: results
      # The job `check` runs the tests on x86-64 Linux.
      - if: matrix.runner == 'ubuntu-24.04-arm'
        run: ci/steps/tests.sh
      # That script would also run the tests that are ignored because they need Linux.
      - if: runner.os == 'macOS'
        run: |
          source ci/steps/test-profile.sh
          cargo test --workspace --locked

  fingerprints:
    needs: platform
    if: ${{ !cancelled() }}
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v7
        with:
          pattern: results-*
      - run: rustup default 1.100
      - uses: Swatinem/rust-cache@v2
      - run: cargo run --locked --bin sim -- diff results-ubuntu-24.04 results-ubuntu-24.04-arm
      - run: cargo run --locked --bin sim -- diff results-ubuntu-24.04 results-macos-15

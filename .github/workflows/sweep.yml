# Runs new seeds on twenty runners nightly, or any number of seeds when started manually. The
# last job reports when each failure first appeared: in the run summary, as annotations, and as
# JUnit XML and HTML. It fails on any failure that is not listed in ci/known-failures.txt.
name: sweep
on:
  schedule:
    - cron: "0 1 * * *"
  workflow_dispatch:
    inputs:
      seeds:
        description: Number of seeds
        default: "100000"
permissions:
  contents: read
defaults:
  run:
    shell: bash
# All jobs name the same Ubuntu release, because the binary needs the C library that it was built with.
jobs:
  build:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - run: rustup default 1.95 && cargo build --profile checked --locked -p gamekeeper-sim
      - run: tar -cf binaries.tar ci/known-failures.txt packaging/harness/sim-ci -C target/checked sim
      - uses: actions/upload-artifact@v7
        with:
          name: binaries
          path: binaries.tar

  sweep:
    needs: build
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        shard: [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19]
    env:
      SEEDS: ${{ inputs.seeds || 100000 }}
      SHARD: ${{ strategy.job-index }}/${{ strategy.job-total }}
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: binaries
      - run: tar -xf binaries.tar
      # Each workflow run uses its own range of seeds. The last job evaluates the verdicts.
      - run: |
          first=$((GITHUB_RUN_NUMBER * 10000000))
          SIM=./sim packaging/harness/sim-ci sweep --seeds "$first..$((first + SEEDS))" --shard "$SHARD" \
            --jobs "$(nproc)" --minutes 300 --out results
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: results-${{ matrix.shard }}
          path: results

  report:
    needs: sweep
    if: always()
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: binaries
      - uses: actions/download-artifact@v7
        with:
          pattern: results-*
          path: results
          merge-multiple: true
      - uses: actions/cache/restore@v5
        with:
          path: known
          key: sweep-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: sweep-
      - run: tar -xf binaries.tar
      # If there are no results, `merge` fails and leaves the history unchanged.
      # sim/tests/integration/workflow.rs tests this script.
      - run: |
          SIM=./sim packaging/harness/sim-ci merge results report --known ci/known-failures.txt \
            --history known/nights.jsonl --nightly-run "$GITHUB_RUN_NUMBER"
      - uses: actions/cache/save@v5
        if: always()
        with:
          path: known
          key: sweep-${{ github.run_id }}-${{ github.run_attempt }}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: report
          path: |
            report
            known

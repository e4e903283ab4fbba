# Runs new seeds on twenty runners nightly, or any number of seeds when started manually. The
# last job reports when each failure first appeared: in the run summary, as annotations, and as a
# JUnit XML artifact. It fails on any failure that is not listed in ci/known-failures.txt.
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
jobs:
  build:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v6
      - run: rustup update stable && cargo +stable build --release --locked -p gamekeeper-sim
      - run: tar -cf binaries.tar ci/known-failures.txt -C target/release sim report
      - uses: actions/upload-artifact@v7
        with:
          name: binaries
          path: binaries.tar

  sweep:
    needs: build
    runs-on: ubuntu-latest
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
      # Each workflow run uses its own range of seeds. Exit codes 1 and 3 are verdicts, which the
      # last job evaluates.
      - run: |
          first=$((GITHUB_RUN_NUMBER * 10000000))
          ./sim sweep --seeds "$first..$((first + SEEDS))" --shard "$SHARD" --minutes 300 --out results ||
            case $? in 1|3) ;; *) exit 1 ;; esac
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: results-${{ matrix.shard }}
          path: results

  report:
    needs: sweep
    if: always()
    runs-on: ubuntu-latest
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
      # If there are no results, `merge` fails and leaves the history unchanged.
      # sim/tests/integration/workflow.rs tests this script.
      - run: |
          tar -xf binaries.tar
          merge() {
            ./report merge results --history known/nights.jsonl --nightly-run "$GITHUB_RUN_NUMBER" \
              --known ci/known-failures.txt "$@"
          }
          merge --junit >junit.xml || true
          { echo '```'; merge 2>&1 || true; echo '```'; } >>"$GITHUB_STEP_SUMMARY"
          merge --github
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
            junit.xml
            known

# Runs the jobs of ci/nightly.sh on several runners. The last job decides the result, and shows the
# page as the run's summary. Each job uploads its directory under its own name.
name: nightly
on:
  schedule:
    # GitHub delays or drops scheduled runs under load, which peaks at the full hour.
    - cron: "23 1 * * *"
  workflow_dispatch:
    inputs:
      budget:
        description: CPU minutes of sweeping, over all shards
permissions:
  contents: read
# Each run continues the history of the previous one.
concurrency: nightly-${{ github.ref }}
defaults:
  run:
    shell: bash
# All jobs name the same Ubuntu release, because the binary needs the C library that it was built with.
jobs:
  build:
    runs-on: ubuntu-24.04
    env:
      BUDGET: ${{ inputs.budget || vars.NIGHTLY_BUDGET }}
    steps:
      # This job chooses yesterday's commit, and `benchmark` builds it.
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      # The profile-guided build needs llvm-tools.
      - run: rustup default 1.100 && rustup component add llvm-tools
      - uses: Swatinem/rust-cache@v2
      - run: ci/nightly.sh build --shards 4 ${BUDGET:+--budget "$BUDGET"}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: build
          path: runs/nightly/build
          overwrite: true
          retention-days: 14

  test:
    name: ${{ matrix.job }}
    needs: build
    runs-on: ubuntu-24.04
    strategy:
      fail-fast: false
      matrix:
        job: [sweep-0, sweep-1, sweep-2, sweep-3, scenarios, regressions, store, benchmark]
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - uses: actions/download-artifact@v7
        with:
          name: build
          path: runs/nightly/build
      - run: rustup default 1.100
        if: matrix.job == 'regressions' || matrix.job == 'store' || matrix.job == 'benchmark'
      - uses: Swatinem/rust-cache@v2
        if: matrix.job == 'regressions' || matrix.job == 'store' || matrix.job == 'benchmark'
        with:
          key: ${{ matrix.job }}
      # The timeout leaves time for the upload within a job's limit of six hours.
      - run: chmod +x runs/nightly/build/sim && ci/nightly.sh ${{ matrix.job }}
        timeout-minutes: 330
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: ${{ matrix.job }}
          path: runs/nightly/${{ matrix.job }}
          overwrite: true
          retention-days: 14

  report:
    needs: [build, test]
    # The failures that a cancelled run has found must reach the history too.
    if: always()
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      actions: read
    steps:
      - uses: actions/checkout@v6
      # The page names the jobs whose artifacts are missing.
      - uses: actions/download-artifact@v7
        continue-on-error: true
        with:
          # A sole artifact, as after a failed build, does not get a directory of its own.
          path: ${{ needs.build.result == 'success' && 'runs/nightly' || 'runs/nightly/build' }}
      - uses: actions/cache/restore@v5
        id: cache
        with:
          path: runs/nightly-history
          key: nightly-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: nightly-
      # Without a cache, an error must stop the job, or a new history would replace the old one.
      - run: ci/nightly/restore-history.sh
        continue-on-error: ${{ steps.cache.outputs.cache-matched-key != '' }}
        env:
          GH_TOKEN: ${{ github.token }}
      - run: |
          [ ! -e runs/nightly/build/sim ] || chmod +x runs/nightly/build/sim
          ci/nightly.sh report
      - run: cat runs/nightly/report/report.md >>"$GITHUB_STEP_SUMMARY"
        if: always()
      - uses: actions/cache/save@v5
        if: always()
        with:
          path: runs/nightly-history
          key: nightly-${{ github.run_id }}-${{ github.run_attempt }}
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: report
          path: runs/nightly/report
          overwrite: true

# Runs every part of ci/weekly.sh when started manually, and weekly if the repository variable WEEKLY_ENABLED
# is `true`. Each job uploads its logs and failing runs, and the last job shows one summary.
name: weekly
on:
  schedule:
    - cron: "41 3 * * 6"
  workflow_dispatch:
    inputs:
      scale:
        description: Percentage of the seeds, durations and mutants
        default: "100"
      first:
        description: First seed (by default, a different one each day)
permissions:
  contents: read
defaults:
  run:
    shell: bash
jobs:
  weekly:
    name: ${{ matrix.parts }}
    if: github.event_name == 'workflow_dispatch' || vars.WEEKLY_ENABLED == 'true'
    strategy:
      fail-fast: false
      matrix:
        # ci/steps/repository.sh checks that each part is in exactly one job.
        include:
          # Simulator
          - parts: logless determinism
          - parts: zab
          - parts: speed
          - parts: published page nightly
          - parts: mutants
          - parts: score
          # Server
          - parts: fuzz
          - parts: waits load hostile
          - parts: crashes faults backoff disks memory
          - parts: changes leaders upgrade
          - parts: imports takeover compare availability
          - parts: features
          - parts: deployments kerberos
          # Harness
          - parts: filesystems tcp portable
          - parts: containers engine
          - parts: languages debugger twins
          - parts: examples
          - parts: procedures
          - parts: servers suites
          - parts: explore
          - parts: amplify
          - parts: clusters
          - parts: panel
          # Packages
          - parts: image tutorial sim-package alerts
          - parts: tests
          - parts: crate rustdoc advisories
    runs-on: ubuntu-latest
    # The parts install their own Debian packages, create namespaces and cgroups, mount file systems and use ptrace.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged --cgroupns=host
    env:
      FIRST: ${{ inputs.first }}
      REPORTS: runs/week-${{ github.run_number }}
      SCALE: ${{ inputs.scale || 100 }}
    steps:
      # `speed`, `upgrade` and `procedures` build earlier commits.
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      # The checkout belongs to the runner's user, not to the container's root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # Every job has the same package managers, and nothing else. ci/clean-root.sh imitates that.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      # These jobs share one cache, so that they do not evict the caches and the history of the other workflows.
      - uses: Swatinem/rust-cache@v2
      # The timeout leaves time for the upload within a job's limit of six hours.
      - run: ci/weekly.sh ${{ matrix.parts }}
        timeout-minutes: 330
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: report-${{ strategy.job-index }}
          path: ${{ env.REPORTS }}/report.txt
          overwrite: true
      - run: tar -czf reports.tar.gz runs
        if: always()
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: ${{ strategy.job-index }} ${{ matrix.parts }}
          path: reports.tar.gz
          retention-days: 14

  # Uses the action as docs/exec/ci.md describes, so that its steps for artifacts run as well.
  action:
    if: github.event_name == 'workflow_dispatch' || vars.WEEKLY_ENABLED == 'true'
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - run: rustup default 1.100
      - uses: Swatinem/rust-cache@v2
        with:
          cache-bin: false
      - run: RUSTFLAGS='--cfg madsim' cargo install --locked --path exec/executables
      - uses: ./.github/actions/sweep
        with: { mode: shard, system: exec/examples/counter/sync.toml, binary: sim-exec }
      - run: rm -r "$RUNNER_TEMP/gamekeeper"
      - uses: ./.github/actions/sweep
        with: { mode: merge, binary: sim-exec }

  # kind needs the runner's Docker engine, so this job does not run in a container.
  kubernetes:
    if: github.event_name == 'workflow_dispatch' || vars.WEEKLY_ENABLED == 'true'
    name: ${{ matrix.parts }}
    strategy:
      matrix:
        include:
          - parts: chart job
    runs-on: ubuntu-24.04
    env:
      REPORTS: runs/week-${{ github.run_number }}
      SCALE: ${{ inputs.scale || 100 }}
    steps:
      - uses: actions/checkout@v6
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: rustup default 1.100
      - uses: Swatinem/rust-cache@v2
      - run: ci/weekly.sh ${{ matrix.parts }}
        timeout-minutes: 240
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: report-kubernetes
          path: ${{ env.REPORTS }}/report.txt
          overwrite: true
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: ${{ matrix.parts }}
          path: runs/**/*.txt
          retention-days: 14

  summary:
    needs: [weekly, action, kubernetes]
    if: ${{ !cancelled() && needs.weekly.result != 'skipped' }}
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v7
        continue-on-error: true
        with:
          pattern: report-*
          path: runs
      - run: |
          mkdir -p runs/action
          echo "${{ needs.action.result == 'success' && 'passed' || 'FAILED' }}  action" >runs/action/report.txt
          ci/weekly.sh --summary runs | sed 's/^/    /' | tee -a "$GITHUB_STEP_SUMMARY"

# docs/exec/ci.md has examples. The logic is in action.sh, which exec/ci/packages.sh tests.
name: Gamekeeper sweep
description: Run a system under simulated faults, and report each distinct failure
inputs:
  mode:
    description: "`all` sweeps and reports. In a matrix, use `shard`, and then `merge` in a later job."
    default: all
  system:
    description: The system file or Compose file. To merge a second Compose file, add `--system FILE` to `flags`.
    default: system.toml
  seeds:
    description: The half-open range of seeds. An open range such as `0..` needs `--budget` or `--minutes` in `flags`.
    default: 0..100
  shard:
    description: In the mode `shard`, the index of the shard, from 0, and the number of shards
    default: 0/1
  jobs:
    description: The number of parallel runs, each of which needs one CPU
    default: "2"
  flags:
    description: Further flags for `sim-exec sweep`, separated by whitespace
    default: ""
  name:
    description: The name of the artifact, which must be different for each sweep of a workflow
    default: sweep
  binary:
    description: The path of `sim-exec` (by default, the release with this action's version is downloaded)
    default: ""
outputs:
  report:
    description: The directory with summary.txt, junit.xml and index.html
    value: ${{ runner.temp }}/gamekeeper/${{ inputs.name }}/report
runs:
  using: composite
  steps:
    - uses: actions/download-artifact@v7
      if: inputs.mode == 'merge'
      with:
        pattern: ${{ inputs.name }}-shard-*
        path: ${{ runner.temp }}/gamekeeper/${{ inputs.name }}
        merge-multiple: true
    - id: run
      shell: bash
      run: exec "$GITHUB_ACTION_PATH/action.sh"
      env:
        MODE: ${{ inputs.mode }}
        SYSTEM: ${{ inputs.system }}
        SEEDS: ${{ inputs.seeds }}
        SHARD: ${{ inputs.shard }}
        JOBS: ${{ inputs.jobs }}
        FLAGS: ${{ inputs.flags }}
        NAME: ${{ inputs.name }}
        SIM: ${{ inputs.binary }}
        RELEASES: ${{ github.server_url }}/${{ github.action_repository || github.repository }}/releases/download
    - uses: actions/upload-artifact@v7
      if: always() && steps.run.outputs.artifact
      with:
        name: ${{ steps.run.outputs.artifact }}
        # A single path, because in a container job the runner translates only the start of an input.
        path: ${{ runner.temp }}/gamekeeper-upload
        overwrite: true

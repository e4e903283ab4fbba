# Builds the artifacts of a release when a tag vVERSION is pushed, pushes the images to the
# repository's container registry, and drafts the release. A manual run on a branch only builds.
# packaging/release.sh has every step that does not need GitHub.
name: release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
defaults:
  run:
    shell: bash
env:
  TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
jobs:
  build:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, architecture: amd64 }
          - { runner: ubuntu-24.04-arm, architecture: arm64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - run: rustup default 1.100 && rustup component add llvm-tools
      - uses: Swatinem/rust-cache@v2
        with:
          key: release-${{ matrix.architecture }}
      - run: packaging/release.sh check train build archive deb
      - run: sudo ci/packages/server.sh target/artifacts/*.deb
      - run: sudo ci/packages/server.sh target/artifacts/*.tar.gz
      - uses: actions/upload-artifact@v7
        with:
          name: artifacts-${{ matrix.architecture }}
          path: target/artifacts

  # The simulators link the C library dynamically, so they are built on the oldest supported system.
  sim:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v6
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE" && rustup component add llvm-tools
      - uses: Swatinem/rust-cache@v2
      - run: packaging/release.sh check train sim
      - run: ci/packages/sim.sh target/artifacts
      - uses: actions/upload-artifact@v7
        with:
          name: artifacts-sim-${{ matrix.runner }}
          path: target/artifacts

  sim-exec:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: rust:1.100-bookworm
      options: --init --security-opt seccomp=unconfined
    steps:
      - uses: actions/checkout@v6
      # The checkout belongs to the runner's user, not to the container's root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: Swatinem/rust-cache@v2
      - run: packaging/release.sh check sim-exec
      - run: ci/steps/install-packages.sh redis-server python3-redis
      - run: exec/ci/packages.sh target/artifacts
      - run: dpkg -i target/artifacts/*.deb && exec/ci/tutorial.sh /usr/bin /usr/share/doc/gamekeeper-sim-exec
      - uses: actions/upload-artifact@v7
        with:
          name: artifacts-sim-exec
          path: target/artifacts

  image:
    needs: sim-exec
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - run: packaging/release.sh check image
      # The sim-exec image has the archive's binaries, because only shards of the same binary merge.
      - uses: actions/download-artifact@v7
        with:
          name: artifacts-sim-exec
          path: target
      - run: tar -C target --strip-components=1 -xzf target/*.tar.gz && BINARIES=target/bin packaging/release.sh sim-exec-image
      - run: docker save "ghcr.io/${GITHUB_REPOSITORY,,}"{,-sim-exec} -o image.tar
      - uses: actions/upload-artifact@v7
        with:
          name: image
          path: image.tar

  publish:
    if: github.ref_type == 'tag'
    needs: [build, sim, image]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v6
      - uses: actions/download-artifact@v7
        with:
          pattern: artifacts-*
          path: target/artifacts
          merge-multiple: true
      - uses: actions/download-artifact@v7
        with:
          name: image
      - run: packaging/release.sh chart checksums
      - name: Push the images
        run: |
          docker load -i image.tar
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          packaging/release.sh push sim-exec-push
      - name: Draft the release
        run: |
          awk -v version="${TAG#v}" '/^## / { wanted = $2 == version; next } wanted' CHANGELOG.md >notes.md
          gh release create "$TAG" --draft --verify-tag --notes-file notes.md target/artifacts/*

name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests install Debian's packages, and need io_uring, loop devices and namespaces. Their
    # files go to a volume, because a container's own file system is an overlay.
    container:
      image: rust:1-bookworm
      options: --privileged --init --volume /dev:/dev --volume /tmp
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          environment-name: tests
          create-args: python=3.15
      # It keeps the downloaded crates, the compiled dependencies and the outside clients.
      - uses: Swatinem/rust-cache@v2
        with:
          cache-directories: ~/.cache/uringlog
          cache-on-failure: true
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
        shell: micromamba-shell {0}

name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  make:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        target: [check, test, test-system]
    container:
      image: debian:12
      # The tests create namespaces and run Podman, whose storage cannot be on the container's overlay file system.
      options: --privileged --init --volume /tmp --volume /var/tmp --volume /var/lib/containers
    steps:
      - name: Install git, make and Python
        run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make python3
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the version number is derived from the history
          persist-credentials: false
      - name: Run make
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          make ${{ matrix.target }}

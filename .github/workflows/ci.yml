name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 0" # every test, with fresh seeds
  workflow_dispatch: # the same, on request

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}-${{ github.event_name }}
  cancel-in-progress: true

jobs:
  plan:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      jobs: ${{ steps.list.outputs.jobs }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: List the jobs and their time limits
        id: list
        run: python3 -m tests.runner.workflow "$GITHUB_EVENT_NAME" >>"$GITHUB_OUTPUT"

  make:
    name: make ${{ matrix.arguments }}
    needs: plan
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.minutes }}
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.plan.outputs.jobs) }}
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
          make ${{ matrix.arguments }}

  binary:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: debian:12
    steps:
      - name: Install git, make and Python
        run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git make python3
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Build the binary with a temporary key
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          make dist
      - uses: actions/upload-artifact@v4
        with:
          name: binary
          path: dist/orchestr8
          retention-days: 1

  readme:
    name: README on Ubuntu
    needs: binary
    runs-on: ubuntu-24.04 # no container: the runner's own kernel, systemd, AppArmor and Docker
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          name: binary
          path: dist
      - name: Run the commands of "One host"
        run: |
          python3 -m tests.install.readme >dist/readme.sh
          cd dist
          chmod +x orchestr8
          sudo -H bash -eux readme.sh
      - name: Show the checks and logs
        if: failure()
        run: |
          sudo -H orchestr8 doctor || true
          sudo journalctl --no-pager --lines=300 --unit='orchestr8-*'

  macos:
    name: Command line on macOS
    runs-on: macos-15
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install the wheel without compiling anything
        run: |
          python3 -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" wheel --no-deps --wheel-dir dist .
          "$RUNNER_TEMP/venv/bin/pip" install --only-binary :all: --no-binary pysyncobj dist/*.whl pytest pytest-trio
      - name: Run the tests that need no cluster
        run: |
          "$RUNNER_TEMP/venv/bin/pytest" --noconftest tests/integration/cli/test_macos.py

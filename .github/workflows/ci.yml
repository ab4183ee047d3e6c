# This workflow has not run on GitHub yet.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The gate installs Debian packages, so it needs Debian and root.
    container:
      image: rust:1.100.1-bookworm
      # The tests kill processes, and something must reap the orphans.
      options: --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/go.mod
          cache-dependency-path: "**/go.sum"
      # The builds of actions/setup-python need the runner's C library, which is newer than the container's.
      - uses: astral-sh/setup-uv@v7
      - name: Install the Python of .python-version
        env:
          UV_PYTHON_INSTALL_DIR: /opt/python
        run: |
          uv python install
          dirname "$(realpath "$(uv python find --managed-python)")" >>"$GITHUB_PATH"
      - name: Let git read a checkout that another user owns
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run

  # The README's test command, with only what the README asks for. The gate runs it on x86-64.
  tests:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - run: cargo test --workspace

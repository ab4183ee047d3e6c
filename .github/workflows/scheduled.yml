# Runs stages of tests/full, each in its own job and with new seeds. This workflow has not run on GitHub yet.
name: Scheduled tests

on:
  schedule:
    # Every stage on Sunday, and only the security advisories on the other days.
    - cron: "17 2 * * 0"
    - cron: "17 2 * * 1-6"
  workflow_dispatch:
    inputs:
      stages:
        description: Stages, separated by spaces; all if empty
      seed:
        description: The TEST_SEED of a run to repeat; a new one if empty

permissions:
  contents: read

jobs:
  select:
    runs-on: ubuntu-24.04
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        env:
          STAGES: ${{ github.event.schedule == '17 2 * * 1-6' && 'advisories' || inputs.stages }}
        run: |
          names=${STAGES:-$(tests/full --list)}
          stages=$(jq -cn --arg names "$names" '[$names | scan("\\S+")]')
          echo "stages=$stages" >>"$GITHUB_OUTPUT"

  stage:
    needs: select
    name: ${{ matrix.stage }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.select.outputs.stages) }}
    # The stages install Debian packages, and create namespaces and loop devices.
    container:
      image: rust:1.100.1-bookworm
      options: --init --privileged --volume /dev:/dev
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # Earlier releases are built from the history.
          fetch-depth: 0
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
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Let git read a checkout that another user owns
        run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - name: Run the stage
        env:
          STAGE: ${{ matrix.stage }}
          TEST_SEED: ${{ inputs.seed }}
        run: |
          status=0
          tests/full "$STAGE" || status=$?
          [ "$status" = 77 ] || exit "$status"
          echo "::warning::The stage $STAGE cannot run on this runner, and was skipped"

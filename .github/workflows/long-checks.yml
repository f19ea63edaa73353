# Runs each part of a check as a job of its own: `make test-long` each night, and also
# `make test-systems` for a release or when it is started by hand. tests/check_parts.py lists the parts.
#
# This workflow passes actionlint, but has not run yet.
name: long-checks

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      check: {type: choice, options: [long, systems], default: long}
      parts: {type: string, description: "The parts, separated by spaces. By default, all."}
  workflow_call:
    inputs:
      check: {type: string, required: true}
      parts: {type: string}

env:
  CHECK: ${{ inputs.check || 'long' }}

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-python@v6
        with: {python-version: "3.12"}
      - run: python -m pip install pytest
      - id: list
        env:
          PARTS: ${{ inputs.parts }}
        run: |
          read -ra asked <<< "$PARTS"
          parts=$(python -m tests.checks "$CHECK" "${asked[@]}" --list)
          echo "parts=$parts" >> "$GITHUB_OUTPUT"

  part:
    name: ${{ matrix.part }}
    needs: list
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.list.outputs.parts) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    env:
      PART: ${{ matrix.part }}
    steps:
      # Upgrade tests take the releases from the history.
      - uses: actions/checkout@v5
        with: {persist-credentials: false, fetch-depth: 0}
      - uses: mamba-org/setup-micromamba@v3
        with: {init-shell: none}
      # Other parts bring newer Pythons, but some tests need the oldest.
      - uses: actions/setup-python@v6
        with: {python-version: "3.11"}
      - name: Prepare the runner
        run: sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
      # Only root can install the tests' programs, mount small disks and make network namespaces.
      - name: Run the part
        run: sudo --set-home env "PATH=$PATH" CI=true make "test-$CHECK" PARTS="$PART"

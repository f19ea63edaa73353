# Runs each part of a long check as a job of its own: `make integrations` each night, and
# `make extended` for a release or when it is started by hand. tests/long_check_parts.py lists the parts.
#
# This workflow passes actionlint, but has not run yet.
name: long-checks

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      check: {type: choice, options: [integrations, extended], default: integrations}
      parts: {type: string, description: "The parts, separated by spaces. By default, all."}
  workflow_call:
    inputs:
      check: {type: string, required: true}
      parts: {type: string}

env:
  CHECK: ${{ inputs.check || 'integrations' }}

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
      - run: python -m pip install packaging
      - id: list
        env:
          PARTS: ${{ inputs.parts }}
        run: |
          read -ra asked <<< "$PARTS"
          parts=$(python -m tests.long_checks "$CHECK" "${asked[@]}" --list)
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
      - name: Prepare the runner
        run: |
          sudo apt-get update
          sudo apt-get install --yes python3-dev python3-venv
          sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
      # Only root can install the tests' programs, mount small disks and make network namespaces.
      - name: Run the part
        run: sudo --set-home env "PATH=$PATH" CI=true make "$CHECK" PARTS="$PART"
      - name: Show its log
        if: always()
        run: cat "build/$CHECK/$PART.log"

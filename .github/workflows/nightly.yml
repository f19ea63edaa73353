# Runs each part of `make integrations` as a job of its own. tests/integration_parts.py lists them.
#
# This workflow passes actionlint, but has not run yet.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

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
        run: |
          parts=$(python -m tests.integrations --list)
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
      - uses: mamba-org/setup-micromamba@v2
        with: {init-shell: none}
      - name: Prepare the runner
        run: |
          sudo apt-get update
          sudo apt-get install --yes python3-dev python3-venv
          sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
      # Only root can install the tests' programs, mount small disks and make network namespaces.
      - name: Run the part
        run: sudo --set-home env "PATH=$PATH" CI=true make integrations PARTS="$PART"
      - name: Show its log
        if: always()
        run: cat "build/integrations/$PART.log"

# Checks each change: `make test` with the oldest Python, the gate on Linux, and what Quorate
# supports on macOS and on Windows.
#
# This workflow passes actionlint, but has not run yet.
name: checks

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: checks-${{ github.event.pull_request.number || github.run_id }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-python@v6
        with: {python-version: "3.11"}
      - run: make test PYTHON=python3.11

  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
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
      - name: Run the gate
        run: sudo --set-home env "PATH=$PATH" .ci/run

  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-python@v6
        with: {python-version: "3.12"}
      - run: make demo PYTHON=python3.12 DEMO_FLAGS=--exit
      - run: .venv/bin/quorate chaos run kill-the-leader --http-port 5300
      - name: Run the tests that depend on the system
        run: |
          make .venv/.for-development PYTHON=python3.12
          .venv/bin/python -m pytest tests/systems/test_macos.py -k depend_on_the_system

  windows:
    runs-on: windows-2025
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with: {persist-credentials: false}
      - uses: actions/setup-python@v6
        with: {python-version: "3.12"}
      - run: python -m venv .venv
      - run: .venv/Scripts/pip install ".[celery,django,sqlalchemy]" pytest pytest-asyncio freezegun gevent psutil
      - name: Test the clients, the fixture, the workers, the nodes and quorate up
        run: .venv/Scripts/python tests/systems/windows_alone.py

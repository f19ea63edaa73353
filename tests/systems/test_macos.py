"""Quorate on an imitation of macOS (`macos/sitecustomize.py`), or on a real Mac.

These tests repeat all steps of the job `macos` in `.github/workflows/checks.yml`. With its Python:

    scripts/test-python 3.12 tests/systems/test_macos.py
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from quorate import BlockingClient
from tests.manual.pages import ROOT

pytestmark = pytest.mark.systems

IMITATION = {"PYTHONPATH": str(Path(__file__).with_name("macos")), "QUORATE_INTERPRETED": "1"}
MACOS = {} if sys.platform == "darwin" else IMITATION


@pytest.mark.parametrize(
    "code",
    [
        "assert sys.platform == 'linux'",
        "socket.socketpair(type=socket.SOCK_SEQPACKET)",
        "socket.create_server(('127.0.0.2', 0))",
        "assert os.waitid and sys.version_info < (3, 13)",
        "open('/proc/self/stat')",
        "assert pathlib.Path('/proc/self').exists()",
        "os.listdir('/proc')",
    ],
)
def test_tests_cannot_use_what_only_linux_has(code):
    program = f"import os, pathlib, socket, sys; __name__ = 'tests.some'; print('begun'); {code}"

    done = subprocess.run(
        [sys.executable, "-c", program], env=os.environ | MACOS, capture_output=True, check=False
    )

    assert (done.stdout, done.returncode) == (b"begun\n", 1)


@pytest.mark.long
def test_a_node_runs_without_the_calls_of_linux(command_line, free_port):
    http = f"127.0.0.1:{free_port}"
    options = ("--id", "a", "--cluster", f"a=127.0.0.1:{free_port + 1}", "--http", http)
    arguments = ("node", *options, "--data", "data", "--snapshot-bytes", "1")
    with command_line.running(*arguments, **MACOS) as node:
        told = ""
        while not ("leads term" in told and "snapshot at" in told):
            line = node.stdout.readline()
            assert line, told
            told += line
        with BlockingClient(f"http://{http}") as client:
            assert client.task(client.submit("noop").id)["status"] == "pending"
        node.terminate()
        told += node.stdout.read()
        node.wait()

    assert node.returncode == 0, told
    assert "Traceback" not in told


@pytest.mark.parametrize(
    "tests",
    [
        "node/local/test_cluster.py::test_children_die_with_a_parent_that_is_killed",
        "worker/processes/test_process_pool.py",
        "chaos/lab/test_undo_journal.py",
        "cluster/snapshots/test_fork.py",
        "testing/test_application.py",
    ],
)
def test_the_tests_that_depend_on_the_system_pass(tests, tmp_path):
    # On macOS, the temporary directory has a long path, with a symbolic link in it.
    (tmp_path / "private").mkdir()
    (tmp_path / "var").symlink_to("private")
    variables = MACOS and MACOS | {"TMPDIR": str(tmp_path / "var")}
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", f"tests/{tests}"]

    done = subprocess.run(
        command, cwd=ROOT, env=os.environ | variables, capture_output=True, text=True, check=False
    )

    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize(
    "command", ["up --demo --exit --port", "chaos run kill-the-leader --http-port"]
)
def test_the_leader_can_be_killed(command_line, free_port, tmp_path, command):
    variables = MACOS | {"XDG_STATE_HOME": str(tmp_path)}

    with command_line.running(*command.split(), str(free_port), **variables) as process:
        told = process.stdout.read()
        assert process.wait() == 0, told

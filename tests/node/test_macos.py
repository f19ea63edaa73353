"""A node without the system calls that only Linux has, as on macOS."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from quorate.gateway import BlockingClient
from tests.conftest import CommandLine

# Linux refuses F_FULLFSYNC, as do some file systems on macOS.
PRELUDE = """
import fcntl, os, select, signal, socket, sys, zoneinfo
import aiohttp.web, uvloop  # They and the standard library have their own code for macOS.
for module, names in {
    os: "fdatasync pidfd_open sched_getaffinity sched_setaffinity posix_fallocate posix_fadvise"
        " memfd_create eventfd splice getrandom O_DIRECT O_TMPFILE",
    select: "epoll",
    signal: "pidfd_send_signal sigtimedwait sigwaitinfo",
    socket: "SOCK_CLOEXEC SOCK_NONBLOCK TCP_USER_TIMEOUT TCP_KEEPIDLE",
}.items():
    for name in names.split():
        if hasattr(module, name):
            delattr(module, name)
fcntl.F_FULLFSYNC = 51
sys.platform = "darwin"
sys.argv[0] = "quorate"
from quorate.node.cli import main
sys.exit(main())
"""


@pytest.mark.slow
def test_a_node_runs_without_the_calls_of_linux(
    command_line: CommandLine, free_port: int, tmp_path: Path
) -> None:
    http = f"127.0.0.1:{free_port}"
    options = ("--id", "a", "--cluster", f"a=127.0.0.1:{free_port + 1}", "--http", http)
    arguments = ("node", *options, "--data", str(tmp_path / "data"), "--snapshot-bytes", "1")
    with subprocess.Popen(
        [sys.executable, "-c", PRELUDE, *arguments],
        env=command_line.environment,
        stderr=subprocess.PIPE,
        text=True,
    ) as node:
        assert node.stderr is not None
        told = ""
        while not ("leads term" in told and "snapshot at" in told):
            line = node.stderr.readline()
            assert line, told
            told += line
        try:
            with BlockingClient(f"http://{http}") as client:
                task_id = client.submit("noop").id
                assert client.task(task_id)["status"] == "pending"
        finally:
            node.terminate()
            told += node.stderr.read()

    assert node.returncode == 0, told
    assert "Traceback" not in told

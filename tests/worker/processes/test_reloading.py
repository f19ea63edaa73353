"""`--reload` and `--no-processes`, with real processes."""

from __future__ import annotations

import json
import os
import pty
import shlex
import signal
import subprocess
import sys

import pytest

from quorate import BlockingClient
from tests.node.local.test_cluster import read_line, read_until

PROGRAM = """
from quorate import Limit, schedule, task

import logging
print("imported")

@schedule("@yearly", name="yearly-1", arguments={"count": 1})
@task("version", limits=[Limit("crm", concurrency=1)])
def version(count: int) -> int:
    return count * 1

@task("greet")
def greet(name: str) -> str:
    logging.getLogger("shop").info("greeting")
    return name
"""
DEBUGGED = """
import os
from quorate import task

@task("debugged", process=True)
def debugged() -> int:
    answer = 6 * 7
    breakpoint()
    return os.getpid()
"""


def changed(number):
    return (
        PROGRAM.replace("* 1", f"* {number}")
        .replace("=1)", f"={number})")
        .replace("-1", f"-{number}")
    )


@pytest.mark.long
def test_a_worker_runs_the_new_code_and_outlives_a_syntax_error(
    command_line, quorate_cluster, tmp_path
):
    file = tmp_path / "shop.py"
    file.write_text(PROGRAM)
    with (
        command_line.running("worker", "shop", "--reload", "--url", quorate_cluster.url) as process,
        BlockingClient(quorate_cluster.url) as client,
    ):
        assert client.submit("version", 1).result(timeout=100) == 1

        file.write_text("def broken(:\n")
        read_line(process.stdout, "SyntaxError")
        read_line(process.stdout, "it starts again when a file changes")
        waiting = client.submit("version", 1)
        file.write_text(changed(2))
        assert waiting.result(timeout=100) == 2

        process.terminate()
        read_line(process.stdout, "deregistered")
        assert process.wait(60) == 0


@pytest.mark.long
def test_a_local_cluster_applies_changed_declarations_and_suggests_a_task_that_works(
    command_line, free_port, tmp_path
):
    file = tmp_path / "shop.py"
    file.write_text("import os\nos.nothing\n")
    options = ("--nodes", "1", "--workers", "1", "--port", str(free_port), "--json")
    with command_line.running("up", *options, "--app", "shop", "--reload") as process:
        failure = read_until(process.stdout, "app_failed")["text"]
        assert 'shop.py", line 2' in failure.splitlines()[2]
        with BlockingClient(read_until(process.stdout, "ready")["urls"]) as client:
            file.write_text(PROGRAM)
            assert read_until(process.stdout, "limits")["text"] == "Limits: crm (created)."
            commands = read_until(process.stdout, "commands")["text"]
            while " -d " not in commands:
                commands = read_until(process.stdout, "commands")["text"]
            words = shlex.split(commands)
            suggested = client.call("submit", json.loads(words[words.index("-d") + 1]))
            assert client.handle(suggested["task_id"]).result(timeout=100) == "Hello World"
            kept = client.call("task_logs", {"id": suggested["task_id"]})["lines"]
            assert [line["message"] for line in kept] == ["greeting"]

            file.write_text(changed(2))
            told = read_until(process.stdout, "schedules")["text"]
            assert told == "Schedules: yearly-1 (renamed), yearly-2 (created)."
            assert client.submit("version", 1).result(timeout=100) == 2
            assert client.limit("crm")["concurrency"] == 2


@pytest.mark.long
def test_a_breakpoint_works_in_a_terminal_and_keeps_its_lease(command_line, free_port, tmp_path):
    (tmp_path / "shop.py").write_text(DEBUGGED)
    options = ("--nodes", "1", "--workers", "0", "--port", str(free_port), "--lease-seconds", "3")
    with command_line.running("up", *options, "--json") as cluster:
        (url,) = read_until(cluster.stdout, "ready")["urls"]
        worker = command_line.command("worker", "shop", "--url", url, "--reload", "--no-processes")
        with Terminal(worker, command_line) as terminal, BlockingClient(url) as client:
            handle = client.submit("debugged")
            terminal.expect("(Pdb)")
            terminal.type("p answer + 1000\n")
            terminal.expect("1042")
            assert client.task(handle.id, wait=7)["status"] == "processing"  # Twice the lease.
            terminal.type("continue\n")
            handle.result(timeout=60)
            assert client.task(handle.id)["deliveries"] == 1

            terminal.type("\x03")
            terminal.expect("deregistered")
            assert terminal.process.wait(60) == 0


class Terminal:
    """A command in the foreground of a terminal."""

    def __init__(self, command, command_line):
        self._descriptor, theirs = pty.openpty()
        login = "import os, sys; os.login_tty(os.dup(0)); os.execv(sys.argv[1], sys.argv[1:])"
        self.process = subprocess.Popen(
            [sys.executable, "-c", login, *command],
            stdin=theirs,
            cwd=command_line.directory,
            env=command_line.environment,
        )
        os.close(theirs)
        self._unread = b""

    def __enter__(self):
        return self

    def __exit__(self, *_exception):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()
        os.close(self._descriptor)

    def type(self, text):
        os.write(self._descriptor, text.encode())

    def expect(self, text):
        while text.encode() not in self._unread:
            self._unread += os.read(self._descriptor, 4_096)
        self._unread = self._unread.partition(text.encode())[2]

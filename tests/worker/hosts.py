"""A real node with short leases, and a directory in which tests run worker commands."""

import importlib.util
import os
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from quorate import BlockingClient
from tests.ports import next_port
from tests.processes import children_of, is_running
from tests.waiting import until
from tests.worker.short_leases import ShortLeaseNode

LEASE_SECONDS = 3
END_SECONDS = 60
CONTAINER = ("unshare", "--map-root-user", "--pid", "--kill-child", "--mount-proc", "setsid")
# As in docs/reference/workers.md.
PROBE = "import fcntl; fcntl.flock(open('liveness', 'a'), fcntl.LOCK_EX | fcntl.LOCK_NB)"

WRAPPERS = {
    "debugpy": ((sys.executable, "-m", "debugpy", "--listen", "127.0.0.1:{port}"), "debugpy"),
    "coverage": ((sys.executable, "-m", "coverage", "run"), "coverage"),
    "cProfile": ((sys.executable, "-m", "cProfile", "-o", "profile"), "_lsprof"),
    "opentelemetry": (
        (str(Path(sys.executable).with_name("opentelemetry-instrument")), sys.executable),
        "opentelemetry.instrumentation.auto_instrumentation",
    ),
}


@contextmanager
def running_host(command_line):
    with ShortLeaseNode(LEASE_SECONDS) as node, ExitStack() as stack:
        yield Host(command_line, node, stack)


class Host:
    def __init__(self, command_line, node, stack):
        self.node, self.url, self._stack = node, node.url, stack
        self.client = stack.enter_context(BlockingClient(self.url))
        self.directory = command_line.directory
        self.environment = command_line.environment
        self.command = command_line.command("worker", "unruly", "--url", self.url)
        self.module = self.directory / "unruly.py"
        self.module.write_text(Path(__file__).with_name("unruly_handlers.py").read_text())

    def start(self, *options, before=(), **variables):
        """Start the command as a shell does: in a process group, but no session, of its own."""
        with (self.directory / "log").open("a") as log:
            process = subprocess.Popen(
                [*before, *self.command, *options],
                cwd=self.directory,
                env=self.environment | variables,
                stdin=subprocess.DEVNULL,
                stderr=log,
                process_group=0,
            )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process

    def start_in_container(self, *options, **variables):
        """Start the command as process 1. Returns the container, and our id for that process."""
        if not shutil.which("unshare") or subprocess.call([*CONTAINER, "true"]):
            pytest.skip("needs user namespaces")
        container = self.start(*options, before=CONTAINER, **variables)
        (first,) = until(lambda: children_of(container.pid))
        return container, first

    def wrap(self, wrapper, *program):
        """Put one of `WRAPPERS` before Python's arguments. Returns a module that it imports."""
        command, module = WRAPPERS[wrapper]
        is_installed = importlib.util.find_spec(".".join(module.split(".")[:2]))
        if not (is_installed and shutil.which(command[0])):
            pytest.skip(f"needs {module}")
        self.command = (*(word.format(port=next_port()) for word in command), *program)
        return module

    @property
    def log(self):
        return (self.directory / "log").read_text()

    def run(self, type_, data=None, **options):
        return self.client.submit(type_, data, **options).result(timeout=END_SECONDS)

    def pid_in(self, name):
        """Wait until this file has the id of a process."""
        file = self.directory / name
        until(lambda: file.exists() and file.read_text().endswith("\n"))
        return self.killed_at_end(int(file.read_text()))

    def killed_at_end(self, pid):
        self._stack.callback(_kill, pid)
        return pid

    def subprocess_of(self, type_, **options):
        """Start a task that waits for a subprocess, and return the id of that process."""
        self.client.submit(type_, type_, max_attempts=1, **options)
        return self.pid_in(type_)

    def reading(self, type_, pipe="pipe", **options):
        """Submit a task that reads a named pipe."""
        os.mkfifo(self.directory / pipe)
        return self.client.submit(type_, pipe, **{"max_attempts": 1} | options)

    def open(self, pipe="pipe"):
        """Wait until that task runs. It returns when the test closes the result."""
        return self._stack.enter_context((self.directory / pipe).open("w"))

    def workers(self, count):
        """Wait until so many workers are active."""

        def active():
            found = [each for each in self.client.workers() if each["status"] == "active"]
            return len(found) == count and found

        return until(active)

    def heartbeats(self, count):
        """Wait until the workers have sent so many more."""
        seen = set()

        def are_enough():
            seen.add(max(each["last_heartbeat"] for each in self.client.workers()))
            return len(seen) > count

        until(are_enough)

    def heartbeats_while_frozen(self, count):
        seen = set()

        def are_enough():
            workers = self.client.workers()
            seen.update(e["last_heartbeat"] for e in workers if e["blocked_slots"] == e["slots"])
            return len(seen) >= count

        until(are_enough)

    def is_alive(self):
        command = (sys.executable, "-ISc", PROBE)
        return not subprocess.call(command, cwd=self.directory, stderr=subprocess.DEVNULL)


def interrupt_until_ended(pid):
    """Repeat Ctrl-C, because one right after the first signal counts as the same request."""

    def has_ended():
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGINT)
        return not is_running(pid)

    until(has_ended)


def until_ended(*pids):
    until(lambda: not any(map(is_running, pids)))


def _kill(pid):
    with suppress(ProcessLookupError):
        os.kill(pid, signal.SIGKILL)

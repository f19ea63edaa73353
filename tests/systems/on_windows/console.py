"""Runs commands as a user of Windows does: each in its own console, where Ctrl-C can be pressed."""

import contextlib
import ctypes
import os
import re
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

import psutil

PATIENCE_SECONDS = 240
# Only a process of the same console can press the keys.
PRESS_CTRL_C = """
import ctypes, sys
kernel = ctypes.windll.kernel32
kernel.FreeConsole()
assert kernel.AttachConsole(int(sys.argv[1]))
kernel.SetConsoleCtrlHandler(None, True)
assert kernel.GenerateConsoleCtrlEvent(0, 0)
"""


def until(condition):
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not (found := condition()):
        assert time.monotonic() < deadline, "timed out"
        threading.Event().wait(0.05)
    return found


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


def run(line, folder=None, *, status=0, **variables):
    """Type a line into cmd.exe, and return its output."""
    done = subprocess.run(  # noqa: S602 - The shell is tested too.
        line,
        shell=True,
        cwd=folder,
        env=os.environ | variables,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
        check=False,
    )
    assert done.returncode == status, done.stdout
    return done.stdout


def have_ended(processes):
    return not any(each.is_running() for each in processes)


class Console:
    def __init__(self, line, folder=None, *, python=sys.executable, **variables):
        # If the tests' runner ignores Ctrl-C, the command would inherit that.
        ctypes.windll.kernel32.SetConsoleCtrlHandler(None, False)
        program, _, arguments = line.partition(" ")
        self.output = ""
        self._read_to = 0
        self._process = psutil.Popen(
            f'"{Path(python).with_stem(program)}" {arguments}',
            cwd=folder,
            env=os.environ | variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
            errors="replace",
            creationflags=subprocess.CREATE_NO_WINDOW,
        )
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def __enter__(self):
        return self

    def __exit__(self, *_raised):
        processes = self.processes()
        for each in processes:
            with contextlib.suppress(psutil.Error):
                each.kill()
        until(lambda: have_ended(processes))

    def processes(self):
        with contextlib.suppress(psutil.NoSuchProcess):
            return [self._process, *self._process.children(recursive=True)]
        return []

    def wait_for(self, pattern):
        """Return the first match after the previous one."""
        search = re.compile(pattern).search
        until(lambda: not self._reader.is_alive() or search(self.output, self._read_to))
        match = search(self.output, self._read_to)
        assert match, f"the command has ended without {pattern!r}"
        self._read_to = match.end()
        return match

    def press_ctrl_c(self):
        subprocess.run([sys.executable, "-c", PRESS_CTRL_C, str(self._process.pid)], check=True)

    def kill(self):
        """Kill only the first process, as the Task Manager does."""
        self._process.kill()

    def status(self):
        status = self._process.wait(PATIENCE_SECONDS)
        self._reader.join(PATIENCE_SECONDS)
        return status

    def _read(self):
        for line in self._process.stdout:
            self.output += line
            sys.stderr.write(line)

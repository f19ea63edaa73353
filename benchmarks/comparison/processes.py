"""Starts and stops a benchmark's processes, and reads their processor time and memory on Linux.

This file imports nothing from Quorate, because it also runs with other versions of Quorate.
"""

from __future__ import annotations

import argparse
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TypeVar

BENCHMARKS = Path(__file__).resolve().parents[1]
DATA = BENCHMARKS.parent / "data"
HOST = "127.0.0.1"
WAIT_SECONDS = 180
STOP_SECONDS = 5

T = TypeVar("T")


class Processes(ExitStack):
    """A group of processes that share a working directory.

    They are stopped when the `with` block ends.
    """

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.directory = directory
        self._logs: dict[subprocess.Popen[bytes], Path] = {}

    def start(
        self,
        name: str,
        command: Sequence[object],
        environment: Mapping[str, object] | None = None,
        *,
        stop_with: signal.Signals = signal.SIGKILL,
    ) -> int:
        """Start *command* in a new session, like a service, and return its process id."""
        log = self.directory / f"{name}.log"
        variables = {**os.environ, "PYTHONPATH": BENCHMARKS, **(environment or {})}
        with log.open("wb") as output:
            process = subprocess.Popen(
                [str(word) for word in command],
                env={key: str(value) for key, value in variables.items()},
                cwd=self.directory,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        self._logs[process] = log
        self.callback(_stop, process, stop_with)
        return process.pid

    def wait_for(self, what: str, find: Callable[[], T | None]) -> T:
        """Call *find* until it returns a true value, and return that value. An OSError is ignored.

        Raises:
            RuntimeError: a process exited; the message has the end of its output.
            TimeoutError: `WAIT_SECONDS` have passed.
        """
        deadline = time.monotonic() + WAIT_SECONDS
        while time.monotonic() < deadline:
            with suppress(OSError):
                if found := find():
                    return found
            for process, log in self._logs.items():
                if process.poll() is not None:
                    raise RuntimeError(f"{log.stem} exited:\n{log.read_text()[-2000:]}")
            time.sleep(0.01)
        raise TimeoutError(f"timed out after {WAIT_SECONDS} s while waiting for {what}")


@contextmanager
def in_new_directory() -> Iterator[Processes]:
    """Yield a `Processes` group that runs in a new temporary directory.

    The directory is on the same disk as the repository, because /tmp may be a RAM disk.
    """
    DATA.mkdir(exist_ok=True)
    with (
        TemporaryDirectory(prefix="benchmark-", dir=DATA) as directory,
        Processes(Path(directory)) as processes,
    ):
        yield processes


def virtual_environment(option: str) -> Path:
    """Parse an option that names a virtual environment with Quorate."""
    if not Path(option, "bin/quorate").exists():
        raise argparse.ArgumentTypeError(f"{option} has no bin/quorate")
    return Path(option).absolute()


def clean_up_on_sigterm() -> None:
    """Treat SIGTERM like Ctrl-C, so that child processes are stopped before this one exits."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)


def children(pid: int) -> list[int]:
    """The processes that the main thread of *pid* has started."""
    return [int(word) for word in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def cpu_seconds(pid: int) -> float:
    """The processor time of a process and its descendants, including those that have exited."""
    seconds = 0.0
    for each, status in _statuses(pid):
        seconds += (int(status[13]) + int(status[14])) / os.sysconf("SC_CLK_TCK")
        with suppress(OSError):
            seconds += time.clock_gettime(~each << 3 | 2)  # See clock_getcpuclockid(3).
    return seconds


def resident_bytes(pid: int) -> int:
    """The resident memory of the largest process among *pid* and its descendants.

    Adding up all processes would double-count the memory that a forked process shares with its
    parent.
    """
    return max(int(status[21]) for _, status in _statuses(pid)) * os.sysconf("SC_PAGE_SIZE")


def _statuses(pid: int) -> Iterator[tuple[int, list[str]]]:
    """Yield *pid* and each descendant, with the fields of /proc/PID/stat that follow the name."""
    with suppress(FileNotFoundError, ProcessLookupError):  # A child may exit at any time.
        yield pid, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        for child in children(pid):
            yield from _statuses(child)


def _stop(process: subprocess.Popen[bytes], stop_with: signal.Signals) -> None:
    process.send_signal(stop_with)
    with suppress(subprocess.TimeoutExpired):
        process.wait(STOP_SECONDS)
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()

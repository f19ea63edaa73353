"""The undo journal: a file that lists the faults that a run has injected and not yet undone.

Before a fault is injected, the run writes one line of JSON with everything that is needed to undo
it. A run that ends normally deletes its journal. `quorate chaos heal` reads the journals of killed
runs.

Processes are identified by pid and start time, because pids are reused.
"""

from __future__ import annotations

import atexit
import json
import os
import signal
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from quorate.base.errors import ConfigurationError
from quorate.base.system.files import state_home
from quorate.base.system.process_status import status_of
from quorate.base.system.processes import signal_sender

_POLL_SECONDS = 0.02


class Identity(NamedTuple):
    """Identifies a process until the host restarts."""

    pid: int
    started: int  # See `Status.started`.

    def is_alive(self) -> bool:
        """Whether the process exists and has not ended. A frozen process is alive."""
        status = status_of(self.pid)
        return status is not None and status.started == self.started and not status.has_ended

    def signal(self, number: signal.Signals) -> bool:
        """Signal this process, but never one that reused its pid. Return whether it was alive."""
        try:
            with signal_sender(self.pid) as send:
                if not self.is_alive():
                    return False
                send(number)
        except ProcessLookupError:
            return False
        return True

    def end(self, *, timeout_seconds: float) -> bool:
        """Send SIGTERM, then SIGKILL after the timeout; return whether the process was alive."""
        was_alive = self.signal(signal.SIGTERM)
        self.signal(signal.SIGCONT)  # A frozen process must run to handle SIGTERM.
        until = time.monotonic() + timeout_seconds
        while self.is_alive() and time.monotonic() < until:
            time.sleep(_POLL_SECONDS)
        self.signal(signal.SIGKILL)
        return was_alive


def identity_of(pid: int) -> Identity:
    """Return the identity of the process that has this pid now.

    Raises:
        ProcessLookupError: no process has this pid.
    """
    status = status_of(pid)
    if status is None:
        raise ProcessLookupError(f"there is no process {pid}")
    return Identity(pid, status.started)


STATE_VARIABLE = "QUORATE_CHAOS_STATE"
_SUFFIX = ".journal"

JournalLine = Mapping[str, Any]  # One line of a journal.


class Journal:
    """The journal of one run.

    Writes are not synced. The journal only has to survive the death of the process. It need not
    survive a reboot of the host, because a reboot ends all faults anyway.
    """

    def __init__(self, path: Path) -> None:
        self.path = path

    @classmethod
    def begin(
        cls, target: str, *, at_exit: Callable[[JournalState], object], **about: Any
    ) -> Journal:
        """Create the journal for a cluster that this process runs. *about* identifies the cluster.

        If the process exits without calling `end`, *at_exit* is called to undo the faults that the
        journal still lists.

        Raises:
            ConfigurationError: the state directory is not writable; the message says how to choose
                another one.
        """
        runner = identity_of(os.getpid())

        def heal_at_exit() -> None:
            # A forked child inherits this handler, but must not undo its parent's faults.
            if os.getpid() != runner.pid or not path.exists():
                return
            if (state := read(path)) is not None:
                at_exit(state)

        directory = state_directory()
        number = 0
        try:
            directory.mkdir(parents=True, exist_ok=True)
            while True:
                path = directory / f"{runner.pid}-{runner.started}-{number}{_SUFFIX}"
                try:
                    path.touch(exist_ok=False)
                    break
                except FileExistsError:
                    number += 1
            journal = cls(path)
            journal._append({"target": target, "runner": runner} | about)
        except OSError as error:
            raise ConfigurationError(
                f"{directory} is not writable ({error.strerror}), but faults must be recorded there"
                f" before they are injected: set {STATE_VARIABLE} to another directory"
            ) from None
        atexit.register(heal_at_exit)
        return journal

    def note(self, fault: str, **undo: Any) -> None:
        """Record that *fault* is about to be injected. *undo* is the data needed to undo it."""
        self._append({"fault": fault} | undo)

    def forget(self, fault: str) -> None:
        """Record that *fault* is undone."""
        self._append({"undone": fault})

    def end(self) -> None:
        """Delete the journal after everything was undone. Can be called repeatedly."""
        self.path.unlink(missing_ok=True)

    def _append(self, line: JournalLine) -> None:
        with self.path.open("a", encoding="utf-8") as file:
            file.write(json.dumps(line) + "\n")


class JournalState(NamedTuple):
    """The contents of a journal: its run, and the faults that are not undone."""

    journal: Journal
    about: JournalLine
    faults: Mapping[str, JournalLine]

    @property
    def runner(self) -> Identity:
        """The process that wrote the journal."""
        return Identity(*self.about["runner"])


def state_directory() -> Path:
    """Return the directory of the journals."""
    configured = os.environ.get(STATE_VARIABLE)
    return Path(configured) if configured else state_home() / "chaos"


def all_journals() -> Iterator[JournalState]:
    """Yield every journal, oldest first, including those of running experiments."""
    files = state_directory().glob(f"*{_SUFFIX}")
    for path in sorted(files, key=lambda path: path.stat().st_mtime):
        state = read(path)
        if state is not None:
            yield state


def read(path: Path) -> JournalState | None:
    """Read a journal. Return None if it is empty, which happens if a run is killed very early."""
    about: JournalLine | None = None
    faults: dict[str, JournalLine] = {}
    for line in path.read_text("utf-8").splitlines():
        try:
            entry = json.loads(line)
        except ValueError:
            break  # The run died while writing this line, so before it injected the fault.
        if about is None:
            about = entry
        elif "undone" in entry:
            faults.pop(entry["undone"], None)
        else:
            faults[entry["fault"]] = entry
    return None if about is None else JournalState(Journal(path), about, faults)

"""Finds the lines that write a file which a kill could leave incomplete, by Python's audit events.

A *draft* is a file that a run writes, closes and then renames. Nobody reads an incomplete draft.
"""

from __future__ import annotations

import gc
import io
import os
import sys
from collections import defaultdict
from contextlib import ExitStack, suppress
from functools import cache
from typing import TYPE_CHECKING, Any

from quorate.testing.crashes import runs
from quorate.testing.crashes.points import Line

if TYPE_CHECKING:
    from quorate.testing.crashes.trial import Trial

_watching: list[Files] = []


class Files:
    """The files that the runs of one trial write."""

    def __init__(self, trial: Trial) -> None:
        self.of_drafts: set[Line] = set()  # The lines that have written a draft.
        self._trial = trial
        # The lines that have written each file. Those that append are under None.
        self._lines: dict[str | None, set[Line]] = defaultdict(set)

    def watch(self, stack: ExitStack) -> None:
        """Watch the runs until *stack* is closed."""
        _add_audit_hook()
        _watching.append(self)
        stack.callback(_watching.remove, self)

    def at_risk(self) -> set[Line]:
        """The lines that have written a file that is no draft."""
        return set().union(*self._lines.values())

    def on_event(self, event: str, arguments: tuple[Any, ...]) -> None:
        """A file is about to be opened or renamed."""
        if isinstance(arguments[0], int) or runs.current(self._trial) is None:
            return
        path = os.path.realpath(os.fsdecode(arguments[0]))
        if event == "os.rename":
            if path in self._lines and not _is_open(path):
                self.of_drafts |= self._lines.pop(path)
        elif (flags := arguments[2]) & (os.O_WRONLY | os.O_RDWR):
            # `tempfile` also reports the folder of its file.
            is_file = path != os.devnull and not os.path.isdir(path)  # noqa: PTH112
            if is_file and (line := runs.nearest_line(self._trial)):
                self._lines[None if flags & os.O_APPEND else path].add(line)


@cache  # Python cannot remove such a hook.
def _add_audit_hook() -> None:
    def on_event(event: str, arguments: tuple[Any, ...]) -> None:
        if event in ("open", "os.rename") and _watching:
            with suppress(OSError, ValueError):  # The call itself reports a bad path.
                _watching[-1].on_event(event, arguments)

    sys.addaudithook(on_event)


def _is_open(path: str) -> bool:
    """Whether a file object of this trial may still have data for *path* in its buffer."""
    files = [each for each in gc.get_objects() if type(each) is io.FileIO and not each.closed]
    return any(os.path.samefile(file.fileno(), path) for file in files)  # noqa: PTH121

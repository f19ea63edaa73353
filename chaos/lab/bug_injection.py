"""Run a node with a planted bug: `python -m quorate.chaos.lab.bug_injection BUG node …`.

Only experiments use this module. A normal node has no option that plants bugs. Each bug disables
one of the node's safeguards, and the experiment shows what goes wrong without it. BUG names either
one of the simulation's bugs or a bug in `LESSONS`. The bugs in `LESSONS` are not simulated, because
they either change only the speed or the order of tasks, or need real processes with separate clocks
and memory.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Mapping
from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.catalogue import bugs
from quorate.chaos.simulation.bugs.patching import Patch, Planted, replace, replace_command
from quorate.cluster.raft import storage
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.tasks.commands import Submit
from quorate.node.cli import main

HELD_BYTES = 64 * 1024  # A common buffer size for files.
APPLY_SECONDS = 0.02


def _priorities_ignored(stack: ExitStack) -> None:
    replace(stack, transitions, "sort_key_of", lambda _original: lambda arrival, _priority: arrival)


def _flush_forgotten(stack: ExitStack) -> None:
    """Buffer log writes in the process, and reply before they are flushed."""

    def make(original: Any) -> Any:
        def append(self: Any, content: bytes) -> None:
            self.held = getattr(self, "held", b"") + content
            if len(self.held) >= HELD_BYTES:
                held, self.held = self.held, b""
                original(self, held)

        return append

    replace(stack, storage._File, "append", make)


def _apply_holds_the_loop(stack: ExitStack) -> None:
    """Block the event loop while a submission is applied, as a blocking network call would."""

    def make(original: Any) -> Any:
        def submit(state: Any, command: Submit) -> Any:
            time.sleep(APPLY_SECONDS)
            return original(state, command)

        return submit

    replace_command(stack, Submit, make)


def _clock_of_its_own(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        def apply_entry(self: StateMachine, entry: Any, **named: Any) -> Any:
            named["cluster_time_ms"] = time.monotonic_ns() // 1_000_000
            return original(self, entry, **named)

        return apply_entry

    replace(stack, StateMachine, "apply_entry", make)


def _lessons(*lessons: tuple[str, str, Patch]) -> Mapping[str, Planted]:
    return {name: Planted(name, removes, patch, None) for name, removes, patch in lessons}


LESSONS = _lessons(
    ("priorities-ignored", "a task of higher priority runs first", _priorities_ignored),
    ("flush-forgotten", "acknowledged writes have been passed to the kernel", _flush_forgotten),
    ("clock-of-its-own", "applying an entry depends on the log alone", _clock_of_its_own),
    ("apply-holds-the-loop", "applying an entry never blocks", _apply_holds_the_loop),
)


if __name__ == "__main__":
    bug = sys.argv.pop(1)
    with ExitStack() as stack:
        (LESSONS.get(bug) or bugs()[bug]).patch(stack)
        main()

"""Run a node with a planted bug: `python -m quorate.chaos.lab.bug_injection BUG node …`.

Only experiments and tests use this module. A normal node has no option that plants bugs. Most bugs
disable one of the node's safeguards, and the experiment shows what goes wrong without it. BUG names
one of the simulation's bugs or a bug in `LESSONS`, or several with commas between them. The bugs in
`LESSONS` do not show in the simulation's core, because they change only the speed or the order of
tasks, need workflows or real processes with separate clocks and memory, or wait for a task of the
type `poison`.
"""

from __future__ import annotations

import secrets
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from functools import partial
from typing import Any

from quorate.chaos.lab.setting import POISON
from quorate.chaos.simulation.bugs.catalogue import bugs
from quorate.chaos.simulation.bugs.patching import (
    Patch,
    Planted,
    constant,
    replace,
    wrap,
    wrap_command,
)
from quorate.cli.commands import node
from quorate.cli.main import main
from quorate.cluster.agreement.watchdog import Watchdog
from quorate.cluster.raft import storage
from quorate.cluster.state_machine.archive.records import ArchiveSettings
from quorate.cluster.state_machine.archiving import removals
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.submitting import adding
from quorate.cluster.state_machine.tasks import leases, transitions
from quorate.cluster.state_machine.tasks.commands import Submit

BUFFER_BYTES = 64 * 1024  # A common buffer size for files.
APPLY_SECONDS = 0.02
OFFSET_MS_MAX = 86_400_000  # The monotonic clocks of different hosts start at different times.


def _priorities_ignored(stack: ExitStack) -> None:
    replace(stack, transitions, "sort_key_of", lambda _original: lambda arrival, _priority: arrival)


def _flush_forgotten(stack: ExitStack) -> None:
    """Buffer log writes in the process, and reply before they are flushed."""

    def append(original: Any, self: Any, content: bytes) -> None:
        self.held = getattr(self, "held", b"") + content
        if len(self.held) >= BUFFER_BYTES:
            held, self.held = self.held, b""
            original(self, held)

    wrap(stack, storage._File, "append", append)


def _apply_holds_the_loop(stack: ExitStack) -> None:
    """Block the event loop while a submission is applied, as a blocking network call would."""

    def submit(original: Any, state: Any, command: Submit) -> Any:
        time.sleep(APPLY_SECONDS)
        return original(state, command)

    wrap_command(stack, Submit, submit)


def _local_clock(stack: ExitStack) -> None:
    # On one host, two nodes often read the same millisecond. They would then outvote the third.
    offset_ms = secrets.randbelow(OFFSET_MS_MAX)

    def apply_entry(original: Any, self: StateMachine, entry: Any, **options: Any) -> Any:
        options["cluster_time_ms"] = time.monotonic_ns() // 1_000_000 + offset_ms
        return original(self, entry, **options)

    wrap(stack, StateMachine, "apply_entry", apply_entry)


def _raising(type_of: Callable[..., str]) -> Callable[[Any], Any]:
    """Return a patch for `replace` that raises if *type_of* finds `POISON` in the arguments."""

    def make(original: Any) -> Any:
        def poisoned(*arguments: Any) -> Any:
            if type_of(*arguments) == POISON:
                raise KeyError(POISON)
            return original(*arguments)

        return poisoned

    return make


def _submission_raises(stack: ExitStack) -> None:
    replace(stack, adding, "_add", _raising(lambda _state, new_tasks: new_tasks[0].spec.type))


def _timer_raises(stack: ExitStack) -> None:
    """Raise when the task's delay is over."""
    replace(stack, transitions, "make_ready", _raising(lambda _state, task: task.spec.plain.type))


def _upkeep_raises(stack: ExitStack) -> None:
    """Raise when the task is removed from the archive. Also archive ended tasks after 100 ms."""
    replace(stack, removals, "_emit_removed", _raising(lambda _state, _id, of, *_rest: of.type))
    archive = ArchiveSettings(block_rows=4, after_ms=100)
    replace(stack, node, "ReplicaSettings", lambda original: partial(original, archive=archive))


def _id_reversed(stack: ExitStack) -> None:
    """Store the task under its id spelled backwards. Nothing raises."""

    def changed(new: Any) -> Any:
        return new._replace(id=new.id[::-1]) if new.spec.type == POISON else new

    def make(original: Any) -> Any:
        return lambda state, new_tasks: original(state, tuple(map(changed, new_tasks)))

    replace(stack, adding, "_add", make)


def _watchdog_off(stack: ExitStack) -> None:
    """Neither send hashes, nor compare those of the other nodes."""
    replace(stack, Watchdog, "poll", constant(None))


def _leases_without_steps(stack: ExitStack) -> None:
    wrap(stack, leases, "lease_of", lambda original, *args: original(*args)._replace(steps=None))


def _lessons(*lessons: tuple[str, str, Patch]) -> Mapping[str, Planted]:
    return {name: Planted(name, removes, patch, None) for name, removes, patch in lessons}


LESSONS = _lessons(
    ("priorities-ignored", "a task of higher priority runs first", _priorities_ignored),
    ("flush-forgotten", "acknowledged writes have been passed to the kernel", _flush_forgotten),
    ("clock-of-its-own", "applying an entry depends on the log alone", _local_clock),
    ("apply-holds-the-loop", "applying an entry never blocks", _apply_holds_the_loop),
    ("submission-raises", "a submission never raises", _submission_raises),
    ("timer-raises", "a timer never raises", _timer_raises),
    ("upkeep-raises", "the leader's upkeep never raises", _upkeep_raises),
    ("id-reversed", "every node computes the same from an entry", _id_reversed),
    ("watchdog-off", "the nodes compare their state hashes", _watchdog_off),
    ("leases-without-steps", "a lease carries the saved steps", _leases_without_steps),
)


if __name__ == "__main__":
    with ExitStack() as stack:
        for bug in sys.argv.pop(1).split(","):
            (LESSONS.get(bug) or bugs()[bug]).patch(stack)
        main()

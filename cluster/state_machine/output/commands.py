"""The commands that append to a task's output and to its logs, with their limits.

Workers import this module, so it must not import the state.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import ClassVar, NamedTuple

from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.commands import Command, Refused

OFFSET_MAX = 1 << 53


class Appended(NamedTuple):
    """How many values were new, and how many old or new ones were dropped for lack of space."""

    added: int
    dropped: int


@dataclass(frozen=True, slots=True)
class Emit(Command[Appended | Refused]):
    """Append values to the output of a run. Without steps, that of earlier runs is discarded.

    *offset* is how many values the run has emitted before these. Values that are stored already are
    skipped, so a batch may be repeated. Values before *offset* that never came count as dropped.
    """

    op: ClassVar[str] = "emit"
    task_id: str
    lease_token: int
    offset: int
    values: tuple[bytes, ...]  # Each is msgpack.
    namespace: str = DEFAULT_NAMESPACE
    # For each value, the step whose function has emitted it. Empty if no step has.
    steps: tuple[str | None, ...] = field(default=(), metadata={"since": 4})


@dataclass(frozen=True, slots=True)
class KeepLogs(Command[Appended | Refused]):
    """Like `Emit`, but for the lines that a run has logged. Those of earlier runs are kept."""

    op: ClassVar[str] = "keep_logs"
    task_id: str
    lease_token: int
    offset: int
    values: tuple[bytes, ...]
    namespace: str = DEFAULT_NAMESPACE

"""The commands that change limits and the settings of queues.

They were added in state machine version 3, unless they name another.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import ClassVar, NamedTuple

from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.commands import Command, Noted, Refusal, Refused
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings


class SettingsChanged(NamedTuple):
    """The queue or limit now has the requested settings."""

    name: str
    is_new: bool = False  # Whether the queue or limit had no settings before.
    is_duplicate: bool = False  # Whether the queue or limit already had these settings.


@dataclass(frozen=True, slots=True)
class SetQueue(Command[SettingsChanged | Refused]):
    """Replace the settings of a queue, which need not have tasks yet."""

    op: ClassVar[str] = "set_queue"
    queue: str
    settings: QueueSettings
    namespace: str = DEFAULT_NAMESPACE
    # The modules of the user's program that declare these settings: see `owners/records.py`.
    owners: tuple[str, ...] = field(default=(), metadata={"since": 4})
    # The settings that keep their stored values: see `merging.py`.
    kept: tuple[str, ...] = field(default=(), metadata={"since": 11})
    worker_id: str | None = field(default=None, metadata={"since": 12})  # See `owners.fenced`.
    # If true, a queue that has or has had settings stays unchanged, unless it is only held.
    only_if_missing: bool = field(default=False, metadata={"since": 12})


@dataclass(frozen=True, slots=True)
class SetLimit(Command[SettingsChanged | Refused]):
    """Create or replace a limit. All running tasks that use the limit count against it."""

    op: ClassVar[str] = "set_limit"
    name: str
    settings: LimitSettings
    namespace: str = DEFAULT_NAMESPACE
    # The modules of the user's program that declare these settings: see `owners/records.py`.
    owners: tuple[str, ...] = field(default=(), metadata={"since": 4})
    # If true, an existing limit stays unchanged.
    only_if_missing: bool = field(default=False, metadata={"since": 4})
    # The settings that keep their stored values: see `merging.py`.
    kept: tuple[str, ...] = field(default=(), metadata={"since": 11})
    worker_id: str | None = field(default=None, metadata={"since": 12})  # See `owners.fenced`.


@dataclass(frozen=True, slots=True)
class DeleteLimit(Command[SettingsChanged | Refused]):
    """Delete a limit that no unfinished task names."""

    op: ClassVar[str] = "delete_limit"
    name: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class ResumeLimit(Command[Noted | Refused]):
    """End the pause of one tenant, or all pauses of a limit. Since state machine version 4."""

    op: ClassVar[str] = "resume_limit"
    name: str
    tenant: str | None = None
    namespace: str = DEFAULT_NAMESPACE


def unknown_limit(name: str) -> Refused:
    """The refusal of a command for a limit that does not exist."""
    return Refused(Refusal.LIMIT_UNKNOWN, f"there is no limit {name}", ("limit_unknown", name))

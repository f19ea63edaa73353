"""The record of a worker. It is plain data, like the records of tasks."""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import dataclass, field
from typing import Final

from quorate.base.values.constants import ASYNC_SLOTS
from quorate.base.values.new_task import Batching
from quorate.base.values.step_values import FIRST_REPLAY
from quorate.cluster.state_machine.model import WorkerStatus

# The scheduler treats the abilities of a worker as tags. Users cannot write these.
STEPS_TAG: Final = "\0steps"
LARGE_TAG: Final = "\0large"
# For each version after the first.
REPLAY_TAGS: Final = ("\0replay", "\0replay3", "\0replay4", "\0replay5", "\0replay6")

# The queue, the type and the required tags of tasks. A worker that serves one such task serves all.
Work = tuple[str, str, tuple[str, ...]]


def ability_tags(*, steps: bool, large: bool, replay: int) -> tuple[str, ...]:
    """The tags for running steps, for fetching large data, and for the versions of replays."""
    return (STEPS_TAG,) * steps + (LARGE_TAG,) * large + REPLAY_TAGS[: replay - FIRST_REPLAY]


def without_abilities(tags: tuple[str, ...]) -> tuple[str, ...]:
    """Those of *tags* that a user has written."""
    return tuple([tag for tag in tags if not tag.startswith("\0")])


@dataclass(slots=True, eq=False)
class Worker:
    """A worker's session. Its leases have no deadlines of their own and expire with the session."""

    id: str
    name: str
    queues: tuple[str, ...]
    types: tuple[str, ...]  # If empty, the worker accepts all types.
    tags: tuple[str, ...]
    slots: int
    node: str  # The node that the worker is connected to, or that last received its heartbeat.
    status: WorkerStatus
    started_at_ms: int  # Wall time.
    last_heartbeat_ms: int  # Wall time.
    # The cluster time at which the session expires. For a lost worker, the time at which its record
    # is removed.
    deadline_ms: int
    leases: dict[int, str]  # Lease token -> task id, oldest lease first.
    # The sequence number of the latest `Offer`. Offers with a lower number are ignored.
    epoch: int = 0
    free_slots: int = 0  # How many more tasks the worker's latest `Offer` allows.
    is_standing: bool = False  # Whether a freed slot is refilled without a new `Offer`.
    tasks_processed: int = 0
    number: int = 0  # Increases in the order of registration.
    asked: int = 0  # The number of slots in the latest `Offer`.
    # The highest lease token in the cluster when the worker's latest `Offer` was applied. The
    # leases granted since then have higher tokens.
    epoch_token: int = 0
    # The token of the worker's newest lease. Among equally loaded workers, the worker with the
    # lowest token gets the next task.
    newest_token: int = 0
    is_silent: bool = False  # If true, the worker gets no tasks until it sends a message.
    # If true, the worker gets no other tasks, so that a task can run alone: see `isolation.py`.
    is_reserved: bool = False
    blocked_slots: int = 0  # How many slots cannot take tasks, according to the last heartbeat.
    code_version: str | None = None  # The version of the user's program, if the worker states it.
    attempts_failed: int = 0  # How many attempts failed. They also count in `tasks_processed`.
    # How many tasks of each type the worker wants to prefetch: see `Offer`.
    ahead: tuple[tuple[str, int], ...] = ()
    has_child_processes: bool = False  # Whether all handlers run in child processes.
    reserved_at_ms: int = 0  # The cluster time at which the newest reservation began.
    runs_steps: bool = False  # Whether it replays saved steps, instead of running them again.
    takes_large: bool = False  # Whether it fetches large data. Others would run a task without.
    replay: int = FIRST_REPLAY  # The newest version of the replay rules that it supports.
    is_round_robin: bool = False  # Whether its queues take turns.
    batching: dict[str, Batching] = field(default_factory=dict)  # By type: see `Offer`.
    is_stopping: bool = False  # If true, its loss counts against no task: see `Drain`.
    ahead_timeouts: bool = False  # Whether it prefetches tasks with a timeout: see `Offer`.
    places: tuple[tuple[str, str], ...] = ()  # As in the last `Heartbeat`.
    reports_starts: bool = False  # See `at_most_once.py`.
    async_types: tuple[str, ...] = ()  # Sorted, and none is in `batching`: see `tasks/leases.py`.
    once_types: tuple[str, ...] = ()  # Sorted: see `tasks/at_most_once.py`.
    # The worker's sort key in its worker group. It is set only while the worker has free slots.
    load_key: tuple[int, int, int] | None = None
    # How many leases of each batch the worker still holds, by `Item.first_token`.
    batches: dict[int, int] = field(default_factory=dict)
    async_leases: int = 0  # How many leases are of `async_types`.
    riders: int = 0  # How many leases need no slot: all of each batch but one, and async ones.
    # The work from which it is held back: see `holding_back/`. It gets no such task now, or one.
    barred: tuple[Work, ...] = ()
    probes: tuple[Work, ...] = ()

    @property
    def slots_used(self) -> int:
        """How many slots its leases need, including the prefetched ones."""
        return len(self.leases) - self.riders

    @property
    def async_slots_used(self) -> int:
        """How many of the further slots for `async_types` its leases need."""
        return min(self.async_leases, ASYNC_SLOTS)

    def is_async(self, type_: str) -> bool:
        """Whether *type_* is one of `async_types`."""
        at = bisect_left(self.async_types, type_)
        return at < len(self.async_types) and self.async_types[at] == type_

    def starts_once(self, type_: str) -> bool:
        """Whether *type_* is one of `once_types`."""
        at = bisect_left(self.once_types, type_)
        return self.once_types[at : at + 1] == (type_,)

"""The commands about workers, their nodes and paused queues, and their replies."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, ClassVar, NamedTuple

from quorate.base.values.new_task import DEFAULT_NAMESPACE, TypeOptions
from quorate.base.values.step_values import FIRST_REPLAY
from quorate.cluster.state_machine.commands import Command, Noted, Refused, Ticked
from quorate.cluster.state_machine.descriptions import all_fields, summarized
from quorate.cluster.state_machine.model import HeldLease, Lease


class Registered(NamedTuple):
    """The worker has a session, which heartbeats extend."""

    worker_id: str


@dataclass(frozen=True, slots=True)
class Register(Command[Registered | Refused]):
    """Start a worker's session. Repeating the command with the same id changes nothing.

    The id of a lost worker is refused: a new session needs a new id. The number of slots is capped
    at `SLOTS_MAX`.
    """

    op: ClassVar[str] = "register"
    worker_id: str
    name: str
    queues: tuple[str, ...]
    types: tuple[str, ...]  # If empty, the worker accepts all types.
    tags: tuple[str, ...]
    slots: int
    node: str
    namespace: str = DEFAULT_NAMESPACE
    # The version of the user's program.
    code_version: str | None = field(default=None, metadata={"since": 3})
    # Whether all handlers run in child processes, so that they seldom crash the worker.
    has_child_processes: bool = field(default=False, metadata={"since": 4})
    # Whether the worker replays steps. A repeated command can turn this on, after an upgrade.
    runs_steps: bool = field(default=False, metadata={"since": 4})
    # Whether the worker fetches large data. It can be turned on in the same way.
    takes_large: bool = field(default=False, metadata={"since": 4})
    # The newest version of the replay rules that it supports. It can be raised in the same way.
    replay: int = field(default=FIRST_REPLAY, metadata={"since": 5})
    # Whether its queues take turns while it is active.
    is_round_robin: bool = field(default=False, metadata={"since": 5})
    # Whether it reports the starts of tasks that start at most once. It can be turned on too.
    reports_starts: bool = field(default=False, metadata={"since": 12})
    # The types for which it has `ASYNC_SLOTS` further slots. A session without any can gain them.
    async_types: tuple[str, ...] = field(default=(), metadata={"since": 12})
    # The types whose handlers say `max_attempts=1`: see `tasks/at_most_once.py`.
    once_types: tuple[str, ...] = field(default=(), metadata={"since": 13})


class Offered(NamedTuple):
    """The reply to an `Offer`: the leases that the worker got with this offer and still holds."""

    # Before version 4, these are whole leases, because the state's hash covers them. Since then,
    # the query `WorkerLeases` gives the bodies.
    leases: tuple[HeldLease | Lease, ...]


@dataclass(frozen=True, slots=True)
class Offer(Command[Offered | Refused]):
    """Set how many tasks the worker accepts.

    *slots* is a total, not an increment, so repeating the command has no further effect. If it is
    higher than the number of slots with which the worker registered, the registered number applies.

    With `is_standing` (WebSocket), the worker gets a task whenever it holds fewer than *slots*.
    Without `is_standing` (long poll), the worker gets up to *slots* more tasks, and then none until
    its next offer. *epoch* is a sequence number that orders a worker's offers. An offer with a
    higher epoch replaces the previous offer, so a new offer of 0 slots stops further tasks. An
    offer with an older epoch changes nothing. Repeating the current epoch returns the leases that
    this offer has already produced.

    *ahead* holds `(task type, count)` pairs for prefetching. The worker gets tasks of such a type
    even without a free slot, until it holds *count* more tasks than it has slots. With
    *ahead_timeouts*, these may have a long timeout.

    *batching* has the types that the worker runs in batches, each with the fields of `Batching`. A
    batch counts as one task in *slots* and *ahead*.
    """

    op: ClassVar[str] = "offer"
    worker_id: str
    epoch: int
    slots: int
    is_standing: bool
    namespace: str = DEFAULT_NAMESPACE
    ahead: tuple[tuple[str, int], ...] = field(default=(), metadata={"since": 3})
    batching: tuple[tuple[str, int, int, bool], ...] = field(default=(), metadata={"since": 5})
    ahead_timeouts: bool = field(default=False, metadata={"since": 10})


class Renewed(NamedTuple):
    """The reply to a heartbeat: tasks to cancel, tokens of lost leases, and whether to drain."""

    cancel: tuple[str, ...]
    lost: tuple[int, ...]
    drain: bool
    overdue: tuple[int, ...] = ()  # The leases whose runs are past their timeouts, and must stop.


@dataclass(frozen=True, slots=True)
class Heartbeat(Command[Renewed | Refused]):
    """Extend the session.

    Leases that the heartbeat does not list are revoked if they are older than a heartbeat interval.
    If it lists a lease that is *overrun_ms* past its timeout, the attempt fails. For as long as
    heartbeats list it after that, the run keeps its key and its limits.
    *blocked_slots* is the number of slots that cannot take tasks. A slot is blocked if its handler
    keeps running after it was told to stop, or if a handler blocks the whole worker.
    """

    op: ClassVar[str] = "heartbeat"
    worker_id: str
    lease_tokens: tuple[int, ...]
    node: str
    namespace: str = DEFAULT_NAMESPACE
    # If false, the heartbeat revokes no lease. It only lists those that are about to start.
    names_leases: bool = field(default=True, metadata={"since": 3})
    blocked_slots: int = field(default=0, metadata={"since": 3})
    overrun_ms: int = field(default=0, metadata={"since": 11})
    # Types with a blocked or long run, each with the line of code at which that run stands.
    places: tuple[tuple[str, str], ...] = field(default=(), metadata={"since": 11})


class Left(NamedTuple):
    """The session has ended; these tasks were returned to their queues."""

    task_ids: tuple[str, ...]


class Draining(NamedTuple):
    """The worker gets no more tasks, but still runs the tasks with these ids."""

    task_ids: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Drain(Command[Draining | Refused]):
    """Give a worker no more tasks and let it finish those it holds. A repeat changes nothing."""

    op: ClassVar[str] = "drain"
    worker_id: str
    namespace: str = DEFAULT_NAMESPACE
    # Whether the worker was told to stop, so that its platform may kill it at any moment.
    is_stopping: bool = field(default=False, metadata={"since": 9})


@dataclass(frozen=True, slots=True)
class Leave(Command[Left | Refused]):
    """End a worker's session at once and return its tasks to their queues."""

    op: ClassVar[str] = "leave"
    worker_id: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class BeginTerm(Command[Ticked]):
    """The first command of a term. It gives every worker at least `lease_ms` to send a heartbeat.

    The command carries the leader's settings, because all nodes must use the same settings.
    """

    op: ClassVar[str] = "begin_term"
    node: str | None = None  # The new leader.
    lease_ms: int | None = None  # How long a session lasts without a heartbeat; None: unchanged.
    heartbeat_ms: int | None = None  # How often a worker must send a heartbeat; None: unchanged.
    memory_bytes_max: int | None = None  # Memory limit of the state on each node; None: unchanged.


@dataclass(frozen=True, slots=True)
class SuspendNode(Command[Noted]):
    """Give no new tasks to the workers of a node that the leader cannot reach."""

    op: ClassVar[str] = "suspend_node"
    node: str


@dataclass(frozen=True, slots=True)
class ResumeNode(Command[Noted]):
    """Give tasks to the workers of a node again."""

    op: ClassVar[str] = "resume_node"
    node: str


@dataclass(frozen=True, slots=True)
class SetTypeOptions(Command[Noted]):
    """Replace the default options of the task types that a registering worker lists.

    If a type is in *types* but has no entry in *options*, its stored options are removed. Since
    state machine version 3.
    """

    op: ClassVar[str] = "set_type_options"
    types: tuple[str, ...]
    options: tuple[TypeOptions, ...]
    namespace: str = DEFAULT_NAMESPACE

    def described(self) -> dict[str, Any]:
        """The fields for `/cluster/log`."""
        options = [summarized(of_type._asdict()) for of_type in self.options]
        return all_fields(self) | {"options": options}


class PauseChanged(NamedTuple):
    """The queue is now paused or resumed. `is_duplicate` means that nothing had to change."""

    queue: str
    is_paused: bool
    is_duplicate: bool


@dataclass(frozen=True, slots=True)
class PauseQueue(Command[PauseChanged | Refused]):
    """Stop leasing a queue's tasks. Running tasks continue.

    The queue need not have tasks yet.
    """

    op: ClassVar[str] = "pause_queue"
    queue: str
    namespace: str = DEFAULT_NAMESPACE


@dataclass(frozen=True, slots=True)
class ResumeQueue(Command[PauseChanged | Refused]):
    """Resume a paused queue, so that workers get its tasks again."""

    op: ClassVar[str] = "resume_queue"
    queue: str
    namespace: str = DEFAULT_NAMESPACE

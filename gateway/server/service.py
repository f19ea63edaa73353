"""The service that every handler uses: it wraps the replica and raises refusals as `Problem`s.

The *rules* are the version of the state machine that the cluster uses. A node that has not caught
up may see too low a version, so methods call `learn_rules` before they conclude that it is too low.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeVar

from quorate.base.errors import QuorateError
from quorate.base.timeouts import PROPOSE_TIMEOUT_SECONDS
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.replica import Replica
from quorate.cluster.results import Committed, Consistency, QueryResult
from quorate.cluster.state_machine.audit.recording import Announce
from quorate.cluster.state_machine.commands import Command, NoteChange, Refused
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.messages.sending import Send
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.read_only.event_queries import GetEventSpan
from quorate.cluster.state_machine.read_only.problems.observations import Observations
from quorate.cluster.state_machine.read_only.searches.queries import GetTask, TaskView
from quorate.cluster.state_machine.resubmitting.commands import Resubmit
from quorate.cluster.state_machine.tasks.commands import Submit, SubmitEach
from quorate.cluster.state_machine.tasks.required_encryption import EncryptionRules
from quorate.cluster.state_machine.workflows.commands import AddSteps
from quorate.gateway import time_slices
from quorate.gateway.access import scopes
from quorate.gateway.access.authenticator import Authenticator
from quorate.gateway.access.callers import Caller
from quorate.gateway.access.permits import current_caller, renewed_caller, while_allowed
from quorate.gateway.access.shared_settings import DEFAULT_SHARED, SharedSettings
from quorate.gateway.access.signatures import signed
from quorate.gateway.access.tls import ServerTls
from quorate.gateway.delivery.long_poll import Polls
from quorate.gateway.delivery.notifier import Notifier
from quorate.gateway.delivery.worker_push import Sessions
from quorate.gateway.schema.outcomes import accepted
from quorate.gateway.schema.positions import prefix_of
from quorate.gateway.schema.problems import Problem, of_refusal, upgrade_pending
from quorate.gateway.schema.queries import FRESH, Reading
from quorate.gateway.server import clear_values, recorded_reads
from quorate.gateway.server.arrival_order import ArrivalOrder
from quorate.gateway.server.auditing import audited, current_actions
from quorate.gateway.server.event_readers import Readers
from quorate.gateway.server.gathering import Gathering
from quorate.gateway.server.history import Recorder
from quorate.gateway.server.installation import Installation
from quorate.gateway.server.measurements import Measures
from quorate.gateway.server.member_views import MemberViews
from quorate.gateway.server.readiness import Readiness
from quorate.gateway.server.recorded_reads import Read, RecordedReads
from quorate.gateway.server.result_cache import ResultCache
from quorate.gateway.server.shared_reads import SharedReads
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.gateway.server.transfers import Transfers
from quorate.protocol.validation.task_options import StoredOptions, rules_needed
from quorate.protocol.wire.ids import random_bits

_log = logging.getLogger(__name__)

R = TypeVar("R")
A = TypeVar("A")


# How long a repair waits for its audit record, and how long the node keeps trying to write it.
REPAIR_DELAY_SECONDS = 1.0
LATE_RECORD_SECONDS = 600.0
_WITH_NEW_TASKS = (Submit, SubmitEach, Send, AddSteps, Resubmit)
_seconds_allowed = ContextVar("seconds_allowed", default=PROPOSE_TIMEOUT_SECONDS)


@contextmanager
def limited_to(seconds: float) -> Iterator[None]:
    """Let each read and write in this context take no longer than *seconds*."""
    token = _seconds_allowed.set(min(seconds, PROPOSE_TIMEOUT_SECONDS))
    try:
        yield
    finally:
        _seconds_allowed.reset(token)


class Peer(Protocol):
    """The client or worker at the other end of a WebSocket connection."""

    async def leave(self) -> None:
        """Tell the peer that the node is stopping, and close the connection."""


class BackupAge(Protocol):
    """The regular backups of this node."""

    @property
    def age_seconds(self) -> float:
        """The age of the newest complete backup."""

    @property
    def interval_seconds(self) -> float:
        """The intended time between two backups."""

    @property
    def is_failing(self) -> bool:
        """Whether the last attempt failed, or gave an incomplete backup."""


@dataclass(slots=True, kw_only=True)
class Service:
    """A replica, and the gateway's own state. The service ends with the application."""

    replica: Replica
    defaults: SubmitDefaults
    lease_seconds: float
    backups: BackupAge | None = None  # None if this node makes no regular backups.
    tls: ServerTls | None = None  # For HTTPS.
    shared: SharedSettings = DEFAULT_SHARED
    authenticator: Authenticator = field(default_factory=Authenticator)
    measures: Measures = field(default_factory=Measures)
    notifier: Notifier = field(default_factory=Notifier)
    # Caches for `resources/statistics.py`, `work_problems.py` and `waits.py`, in this order. They
    # are separate because the second kind of result may take seconds, and the third even longer.
    costly_statistics: ResultCache = field(default_factory=ResultCache)
    costly_counts: ResultCache = field(default_factory=ResultCache)
    counted_waits: ResultCache = field(default_factory=ResultCache)
    observations: Observations = field(default_factory=Observations)  # Of running tasks.
    readers: Readers = field(default_factory=Readers)
    lone_calls: Gathering[Any] = field(default_factory=Gathering)  # See `websocket_calls.py`.
    peers: set[Peer] = field(default_factory=set)
    # Differs after each start, so that a topic's cursor from an earlier process is recognized.
    start_id: str = field(default_factory=lambda: f"{random_bits(32):08x}")
    is_stopping: bool = False  # If true, new requests are refused.
    knows_rules: bool = False  # Whether `learn_rules` has succeeded.
    # Keeps the requests that wait for `learn_rules` in their order of arrival.
    first_writes: ArrivalOrder = field(default_factory=ArrivalOrder)
    # Held while a large page is built.
    large_pages: asyncio.Lock = field(default_factory=asyncio.Lock)
    searching: asyncio.Lock = field(default_factory=asyncio.Lock)  # Held during a step of a search.
    shared_reads: SharedReads = field(default_factory=SharedReads)
    installation: Installation = field(init=False)
    polls: Polls = field(init=False)
    sessions: Sessions = field(init=False)
    readiness: Readiness = field(init=False)
    member_views: MemberViews = field(init=False)
    recorder: Recorder = field(init=False)
    transfers: Transfers = field(init=False)
    reads: RecordedReads = field(init=False)
    now: Callable[[], float] = field(init=False)  # The clock of the event loop.

    def __post_init__(self) -> None:
        self.now = asyncio.get_running_loop().time
        self.installation = Installation(self.replica.settings, self.authenticator, self.tls)
        self.sessions = Sessions(self.replica, self.notifier)
        self.polls = Polls(self.replica, self.notifier)
        self.readiness = Readiness(self.replica, self.notifier)
        self.member_views = MemberViews(self.replica, self.authenticator.peers)
        self.transfers = Transfers(self.replica.machine)
        self.reads = RecordedReads(self.replica)
        self.recorder = Recorder(self.replica, self.notifier)

    @property
    def node_id(self) -> str:
        """This node's id, which is stored with each worker that is connected to it."""
        return self.replica.node_id

    @property
    def cluster_prefix(self) -> str:
        """The prefix of the cluster's id that is included in event positions."""
        return prefix_of(self.replica.cluster_id)

    @property
    def rules(self) -> int:
        """The state machine version in use. Do not propose commands that need a later version."""
        return self.replica.machine.version

    def explain(self, problem: Problem) -> None:
        """Add to a problem that is about to be sent what this node knows of its cause."""
        self.notifier.evictions.explain(problem, self.replica.cluster_now_ms())

    @property
    def timeout_seconds(self) -> float:
        """How long each read and write of the current request may take."""
        return _seconds_allowed.get()

    async def check_rules(self, needed: int, what: str) -> None:
        """Check that the cluster uses state machine version *needed* or a later one.

        Call this before you propose a command that needs this version.
        Nodes of earlier versions stop if the log contains something that they do not know.

        Raises:
            Problem: the cluster still uses an earlier version. The message begins with *what*.
            QuorateError: as `Replica.read`.
        """
        if self.rules >= needed:
            return
        await self.learn_rules()
        if self.rules < needed:
            raise upgrade_pending(what)

    async def check_options(self, tasks: Sequence[StoredOptions]) -> None:
        """Like `check_rules`, for the version that the options of *tasks* need."""
        if needed := rules_needed(tasks, self.rules):
            await self.check_rules(*needed)

    async def learn_rules(self) -> None:
        """Catch up with the leader, so that `rules` and the settings of task types are current.

        After a restart, the node knows only those of its last snapshot.

        Raises:
            QuorateError: as `Replica.read`.
        """
        if not self.knows_rules or self.rules < self.replica.settings.newest_version:
            await self._read_unchecked(GetEventSpan(), FRESH)
        self.knows_rules = True

    async def wait_for_rules(self) -> None:
        """Learn the rules once, without reordering submissions, which may have the same key."""
        await self.first_writes.wait(None if self.knows_rules else self.learn_rules())

    async def allowed(self, command: Command[R]) -> Command[R]:
        """Return *command* as `propose` would commit it for a token with some queues only.

        Raises:
            Problem: the caller's token does not allow the command.
            QuorateError: as `Replica.read`.
        """
        while (caller := renewed_caller()) is not None and scopes.is_limited(caller, command):
            if scopes.is_allowed_as_given(self.replica, caller, command):
                break
            if scopes.needs_fresh_state(command):
                await self._read_unchecked(GetEventSpan(), FRESH)
            allowed = await scopes.allowed(self.replica, caller, command)
            if renewed_caller() == caller:  # The token may change while the check waits.
                return allowed
        return command

    async def propose(
        self, command: Command[R | Refused], *, may_linger: bool = False
    ) -> Committed[R]:
        """Commit *command* and return its reply. A refusal raises a Problem instead.

        Raises:
            Problem: the state machine refused the command, the cluster's version lacks it or an
                option of its tasks, or the token does not allow it. A refusal keeps its code.
            QuorateError: as `Replica.propose`.
        """
        since = COMMANDS[type(command)].since
        if since > self.rules:
            await self.check_rules(since, command.op)
        if self.rules < NEWEST_VERSION and isinstance(command, _WITH_NEW_TASKS):
            await self.check_options(command.tasks)
        if self.replica.machine.state.of(Maintenance).is_restricting:
            await self._check_restrictions(command)
        if rules := self.replica.machine.state.of(EncryptionRules).by_type:
            await clear_values.check(command, rules)
        caller = renewed_caller()
        if caller is not None and scopes.is_limited(caller, command):
            command = await self.allowed(command)
            caller = current_caller()  # The state machine must get the queues that were checked.
        if caller is not None:
            command = signed(command, caller)
        if current_actions():
            command = audited(command)
        started = self.now()
        committed = await self.replica.propose_nowait(
            command, timeout_seconds=_seconds_allowed.get(), may_linger=may_linger
        )
        if not may_linger:  # A deliberate delay says nothing about the disks or the network.
            self.measures.commit_seconds.add(self.now() - started)
        return accepted(committed)

    async def propose_each(self, commands: Iterable[Command[R]]) -> list[Committed[R] | Exception]:
        """Commit *commands* side by side, and return the result or the error of each.

        Unlike `propose`, it checks neither version nor token, signs nothing, and returns refusals.
        """
        started = self.now()
        seconds = _seconds_allowed.get()
        proposed: list[asyncio.Future[Committed[R]]] = []
        for command in commands:
            try:
                proposed.append(self.replica.propose_nowait(command, timeout_seconds=seconds))
            except QuorateError as error:
                proposed.append(asyncio.Future())
                proposed[-1].set_exception(error)
        results: list[Committed[R] | Exception] = []
        try:
            for future in proposed:  # `gather` would schedule a callback for each one.
                try:
                    results.append(await future)
                    self.measures.commit_seconds.add(self.now() - started)
                except QuorateError as error:
                    results.append(error.with_traceback(None))
        finally:
            for future in proposed[len(results) :]:
                future.cancel()
        return results

    async def announce(self) -> None:
        """Write the request's audit record before an action that does not go through the log.

        Raises:
            QuorateError: as `Replica.propose`. The request must not go on.
        """
        await self.propose(Announce())

    async def announce_repair(self) -> None:
        """Like `announce`, for a repair that must also work while the cluster cannot commit.

        It raises nothing and waits only briefly. The record is then written as soon as possible.
        """
        note = audited(Announce())
        _log.info("a change of the cluster is requested: %s", COMMANDS[type(note)].describe(note))
        with suppress(QuorateError):
            writing = self.replica.propose_nowait(note, timeout_seconds=LATE_RECORD_SECONDS)
            writing.add_done_callback(_warn_if_failed)
            await asyncio.wait([writing], timeout=REPAIR_DELAY_SECONDS)

    async def record_read(self, read: Read | None, listed: Iterable[str] = ()) -> None:
        """Call this before sending content that has not come from `read`.

        Raises:
            Problem: the caller's reads must be recorded, and that is not possible now.
        """
        caller = current_caller()
        if read is not None and caller is not None and self.shared.records_reads(caller, listed):
            await self.reads.record(caller.name, read, timeout_seconds=self.timeout_seconds)

    async def note_change(self, change: str, node: str | None = None) -> None:
        """Add an event and an audit record that say who has changed the cluster."""
        caller = current_caller()  # The change has been made, even if the token is revoked now.
        note: Command[Any] = NoteChange(change, node)
        if caller is not None:
            note = signed(note, caller)
        try:
            await self.replica.propose(audited(note), timeout_seconds=self.timeout_seconds)
        except QuorateError as error:
            _log.warning(
                "cannot add the event about a change of the cluster (%s): %s", change, error
            )

    async def read(self, query: Query[A], reading: Reading) -> QueryResult[A]:
        """Answer *query* from a state as fresh as the client requested.

        Raises:
            Problem: the caller's token does not allow the query, or as `record_read`.
            QuorateError: as `Replica.read`.
        """
        while True:
            caller = renewed_caller()
            result = await self._read(caller, query, reading)
            if self.shared.audit_reads_by:
                listed = recorded_reads.queues_in(query, result.value)
                await self.record_read(recorded_reads.of_query(query, result.value), listed)
            if renewed_caller() == caller:  # The token may change while the read waits.
                return result

    async def read_after(self, query: Query[A], index: int) -> QueryResult[A]:
        """Read what this request has written at *index*, with the rights that allowed the write."""
        return await self._read(current_caller(), query, Reading(Consistency.STALE, index))

    async def task_after(self, index: int, task_id: str) -> TaskView | None:
        """Read the task after a write. Returns None if it is gone, or if the read takes too long.

        The write has happened, so a failed read must not turn the response into an error.
        """
        try:
            return (await self.read_after(GetTask(task_id), index)).value
        except QuorateError:
            return None

    def while_visible(self, query: Query[A], hidden: Problem) -> AbstractAsyncContextManager[None]:
        """Like `while_allowed`; also raise *hidden* if the record of *query* becomes hidden.

        The query must need no bodies.
        """
        if current_caller() is None:
            return nullcontext()

        def check(caller: Caller) -> None:
            found = self.replica.machine.answer(query) if caller.is_limited else None
            if found is not None and scopes.visible_value(caller, query, found) is None:
                raise hidden

        return while_allowed(check)

    async def check_worker(self, worker_id: str) -> None:
        """Refuse a worker that serves queues for which the caller's token is not valid.

        Raises:
            Problem: 404, as if there were no such worker.
        """
        caller = current_caller()
        if caller is not None and caller.is_limited:
            await scopes.check_worker(self.replica, caller, worker_id)

    async def _check_restrictions(self, command: Command[Any]) -> None:
        """Keep a submission out of the log if an operator's maintenance settings refuse it."""
        if not isinstance(command, Submit | SubmitEach):
            return
        machine = self.replica.machine
        types = [new.spec.type for new in command.tasks]
        if machine.state.of(Maintenance).refuse_submission(types):
            # Catch up, because the operator may just have allowed it.
            await self._read_unchecked(GetEventSpan(), FRESH)
            if refused := machine.state.of(Maintenance).refuse_submission(types):
                raise of_refusal(refused, {})

    async def _read(
        self, caller: Caller | None, query: Query[A], reading: Reading
    ) -> QueryResult[A]:
        if caller is None or not caller.is_limited:
            return await self._read_unchecked(query, reading)
        return await scopes.read_visible(self.replica, caller, query, reading, self._read_unchecked)

    async def _read_unchecked(self, query: Query[A], reading: Reading) -> QueryResult[A]:
        replica = self.replica
        await replica.wait_readable(reading.consistency, reading.min_index, self.timeout_seconds)
        await time_slices.next_step()
        return await replica.read_now(query, self.timeout_seconds)


def _warn_if_failed(writing: asyncio.Future[Any]) -> None:
    if not writing.cancelled() and (error := writing.exception()):
        _log.warning("the audit trail may lack a request to change the cluster: %s", error)

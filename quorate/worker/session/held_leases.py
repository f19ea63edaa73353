"""The leases that a worker holds, from their arrival until their outcome is reported.

This part of the session does no I/O: it only queues actions for the worker to perform. A *report*
is a call that sends a task's progress or outcome to the cluster. Each lease has at most one report
in flight, so that its reports arrive in order.

A lease with `at_most_once` takes its slot, but starts only after the cluster has stored its start.

There are two kinds of batches: `HeldBatch` has the tasks of one call of a batch handler, and
`send_batch` reports the results of any tasks in one call.
"""

from __future__ import annotations

import logging
from collections import OrderedDict
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from enum import Enum, auto
from typing import Any, Final, Protocol

from quorate.worker.cancellation import StopReason
from quorate.worker.outcomes import (
    Completed,
    Failed,
    Outcome,
    Suspended,
    UnreportableError,
    failure,
    unsuspended,
    without_pause,
)
from quorate.worker.session.actions import Ask, Calls, Object, Start, StartBatch, Stop
from quorate.worker.session.prefetch import WAIT_SECONDS_MAX, Prefetcher
from quorate.worker.session.slots import Slots

log = logging.getLogger(__name__)

# If nodes answer a report with an internal error more often than this, the report itself probably
# causes the errors, so it is not sent again.
FAILURES_MAX: Final = 10
BATCH_RESULTS_MAX: Final = 256
# A result larger than this is sent in its own call, not in a batch.
BATCHED_BYTES_MAX: Final = 2 << 10
# The items of a batch handler are reported together up to this size.
RESULTS_BYTES_MAX: Final = 1_000_000
# The items of a batch may arrive in several messages. If the next takes longer than this, its lease
# has probably ended, and the others start.
ARRIVAL_SECONDS: Final = 1.0
# The cluster counts a timeout from the lease, which may reach the worker this much later.
DELIVERY_SECONDS: Final = 1.0
# A result waits for others only if more than this is left of its task's timeout.
COLLECT_SECONDS_MIN: Final = 1.0


class Hold(Enum):
    """The state of a lease that the worker holds."""

    WAITING = auto()  # The task waits for a free slot.
    STARTING = auto()  # The task has a slot, and waits for the cluster to store its start.
    RUNNING = auto()
    # The worker must report that the task has ended, or that it is giving the task back.
    REPORTING = auto()
    # The cluster revoked the lease. The handler is stopping; its outcome is ignored. The worker
    # still lists the token, so that the run keeps its key and its limits, and an erasure waits.
    LOST = auto()


# Module-level aliases, because they are faster to look up than the attributes of an `Enum`.
WAITING: Final = Hold.WAITING
RUNNING: Final = Hold.RUNNING
REPORTING: Final = Hold.REPORTING
LOST: Final = Hold.LOST


class HeldBatch:
    """Leases that share one slot."""

    __slots__ = ("arrived", "id", "running", "tokens")

    def __init__(self, id_: int) -> None:
        self.id = id_
        self.tokens: list[int] = []
        self.arrived = 0.0  # When the newest of them arrived.
        self.running = 0  # How many of them have started, and have no outcome yet.


class HeldLease:
    """A lease, and what has to be reported about its task."""

    __slots__ = (
        "batch",
        "failures",
        "hold",
        "is_progress_sent",
        "is_reporting",
        "lease",
        "outcome",
        "progress",
        "since",
        "task_id",
        "token",
    )

    def __init__(self, lease: Object, now: float) -> None:
        self.lease = lease
        self.token: int = lease["lease_token"]
        self.task_id: str = lease["id"]
        self.hold = WAITING
        self.batch: HeldBatch | None = None
        # When the lease arrived. Once the handler runs, this is the handler's start time.
        self.since = now
        # Stays None if the worker gives the task back without running it.
        self.outcome: Outcome | None = None
        # The latest progress until the cluster confirms it. It is in a tuple, as it may be None.
        self.progress: tuple[Any] | None = None
        self.is_progress_sent = False  # False if `progress` is newer than the last call.
        # True while a report waits to be sent in a batch, or waits for its response.
        self.is_reporting = False
        self.failures = 0  # How many times nodes answered this report with an internal error.


class Tokens(Protocol):
    """A set of lease tokens."""

    def add(self, token: int, /) -> None: ...

    def discard(self, token: int, /) -> None: ...


class HeldLeases:
    """All leases of one worker.

    Tasks for which there are no *slots* wait in order of arrival.
    """

    def __init__(
        self, slots: Slots, calls: Calls, clock: Callable[[], float], prefetch: Prefetcher
    ) -> None:
        # The leases that heartbeats renew. The leases of tasks that wait for a slot are not
        # renewed, so that the cluster takes those tasks back if a handler blocks the whole worker.
        self.renewed: Tokens = set()
        self.waiting: OrderedDict[int, HeldLease] = OrderedDict()
        self.is_draining = False
        self.worker_id = ""
        self._slots = slots
        self._calls = calls
        self._clock = clock
        self._prefetch = prefetch
        self._by_token: dict[int, HeldLease] = {}
        self._starting: dict[int, list[HeldLease]] = {}  # For each slot, by its first token.
        self._results: list[tuple[Any, ...]] = []  # Task id, token and result, unsent.
        self._results_bytes = 0
        self._arriving: HeldBatch | None = None  # The batch of which more leases are expected.
        self._batches = 0  # How many batches of results wait for their response.
        self._may_collect = True  # Whether the results may wait for more.

    def __len__(self) -> int:
        return len(self._by_token)

    def __iter__(self) -> Iterator[int]:
        return iter(tuple(self._by_token))

    def with_hold(self, *holds: Hold) -> tuple[int, ...]:
        """The tokens of the leases that are in one of these states."""
        return tuple([token for token, held in self._by_token.items() if held.hold in holds])

    def slots(self, *holds: Hold) -> frozenset[int]:
        """Like `with_hold`, but the first token of a batch stands for all its leases."""
        return self.slots_of(self.with_hold(*holds))

    def slots_of(self, tokens: Iterable[int]) -> frozenset[int]:
        """A token for each slot in which these leases are."""
        leases = [self._by_token[token] for token in tokens]
        return frozenset([held.batch.tokens[0] if held.batch else held.token for held in leases])

    def running(self) -> dict[int, HeldLease]:
        """The leases whose handlers run, by token."""
        return {token: held for token, held in self._by_token.items() if held.hold is RUNNING}

    # Starting and stopping.

    def accept(self, leases: Iterable[Object]) -> None:
        """Add new leases, and start a task in each free slot."""
        now = self._clock()
        for lease in leases:
            held = HeldLease(lease, now)
            if held.token in self._by_token:
                continue  # It was delivered twice.
            if self.is_draining:
                self._calls.ask("release", _release_of(held))
                continue
            self._by_token[held.token] = held
            if self._arriving is not None or "batch" in lease:
                self._assemble(held, now)
            elif self._slots.fits(lease["type"]):
                self._start(held, now)
            else:
                self.waiting[held.token] = held
            if lease["cancel_requested"]:
                self._cancel(held)

    def finish(self, token: int, outcome: Outcome) -> bool:
        """Report a run's outcome, and start the next task. Return False if the lease was lost."""
        held = self._by_token[token]
        now = self._clock()
        batch = held.batch
        if batch is not None:
            batch.running -= 1
        if batch is None or not batch.running:
            self._slots.give(held.lease["type"])
            self._prefetch.measure(held.lease["type"], now - held.since, is_batch=batch is not None)
        is_valid = held.hold is not LOST
        # A late result completes a task that has had its only start.
        if is_valid or (isinstance(outcome, Completed) and "at_most_once" in held.lease):
            held.hold = REPORTING
            held.outcome = outcome
            timeout = held.lease.get("timeout")
            if timeout is not None and held.since + timeout - now <= COLLECT_SECONDS_MIN:
                self._may_collect = False
            self._report(held, may_batch=True)
        else:
            self._remove(token)
            if not self.is_draining and (batch is None or len(batch.tokens) == 1):
                # The cluster refuses this call, but learns from it that the handler has stopped,
                # sooner than from the next heartbeat. That frees the limits of a batch all at once.
                self._calls.ask("release", {"id": held.task_id, "lease_token": token})
        # If the waiting tasks are overdue, `return_overdue` gives them back, and returns 0.
        if self._next_fits() and self.return_overdue(now):
            self._start_waiting(now)
        return is_valid

    def return_overdue(self, now: float) -> float:
        """Return all waiting tasks to the cluster if the oldest has waited too long.

        The result is how many more seconds the oldest task may wait, or 0 if no task waits now.
        """
        if not self.waiting:
            return 0.0
        oldest = next(iter(self.waiting.values()))
        batch = oldest.batch
        if batch is not None and batch is self._arriving:
            if now >= batch.arrived + ARRIVAL_SECONDS:
                self._arriving = None
                self._start_waiting(now)
            return WAIT_SECONDS_MAX
        arrived = oldest.since if batch is None else batch.arrived
        seconds = arrived + WAIT_SECONDS_MAX - now
        if seconds > 0:
            return seconds
        self._prefetch.forget()
        self.return_waiting()
        return 0.0

    def return_waiting(self) -> None:
        """Give all tasks that have not started back to the cluster. This uses up no attempt."""
        for held in list(self.waiting.values()):
            self._return(held)

    def end_starting(self, first_token: int, *, may_start: bool) -> None:
        """Start the tasks of a slot, or give them back. Do nothing if they have gone back."""
        items = self._starting.pop(first_token, [])
        now = self._clock()
        for held in items:
            held.hold, held.since = RUNNING if may_start else REPORTING, now
            self._report(held)
        if items and may_start:
            leases = [held.lease for held in items]
            self._calls.actions.append(StartBatch(leases) if items[0].batch else Start(leases[0]))
        elif items:
            self._slots.give(items[0].lease["type"])

    def return_starting(self, tokens: Container[int] | None = None) -> None:
        """Give back the tasks that wait for their stored start: all, or the slots of *tokens*."""
        for first_token, items in list(self._starting.items()):
            if tokens is None or any(held.token in tokens for held in items):
                self.end_starting(first_token, may_start=False)

    def return_unstarted(self) -> None:
        """Like `return_waiting`, but also undo the starts that the worker has not performed yet."""
        self.return_starting()
        actions, self._calls.actions = self._calls.actions, []
        for action in actions:
            if isinstance(action, Start):
                self._undo_start([action.lease])
            elif isinstance(action, StartBatch):
                self._undo_start(action.leases)
            else:
                self._calls.actions.append(action)
        self.return_waiting()

    def cancel(self, task_ids: frozenset[str]) -> None:
        """Cancel these tasks: stop the running ones, and give the waiting ones back."""
        for held in self._by_token.values():
            if held.task_id in task_ids:
                self._cancel(held)

    def lose(self, tokens: Iterable[int]) -> tuple[int, ...]:
        """Handle the loss of these leases: drop their waiting tasks, and stop their running tasks.

        Returns the lease tokens of the stopped tasks. If the outcome of a lease is being reported,
        the lease is kept until that report is answered.
        """
        stopped = []
        for token in tokens:
            held = self._by_token.get(token)
            if self.waiting.pop(token, None) is not None:
                self._remove(token)
            elif held is not None and held.hold is RUNNING:
                held.hold = LOST
                self._calls.actions.append(Stop(token))
                stopped.append(token)
            elif held is not None and held.hold is Hold.STARTING:
                self.return_starting((token,))
        return tuple(stopped)

    def seconds_run(self, token: int) -> float:
        """How long ago the handler of this lease started."""
        return self._clock() - self._by_token[token].since

    def stop_reason(self, token: int) -> StopReason:
        """Why the run of this lease is stopped. The cluster does not say why a lease is lost."""
        held = self._by_token[token]
        if held.hold is not LOST:
            return "cancelled"
        timeout = held.lease.get("timeout")
        if timeout is not None and self.seconds_run(token) > timeout - DELIVERY_SECONDS:
            return "timeout"
        return "lease lost"

    def _assemble(self, held: HeldLease, now: float) -> None:
        """Add a lease to the batch that is arriving. Any other lease ends that batch."""
        place, batch = held.lease.get("batch"), self._arriving
        self._arriving = None
        self.waiting[held.token] = held
        if place is not None:
            if batch is None or batch.id != place["id"]:
                batch = HeldBatch(place["id"])
            held.batch, batch.arrived = batch, now
            batch.tokens.append(held.token)
            if self._slots.free:  # It waits only for the rest of its batch, which may take long.
                self.renewed.add(held.token)
            self._arriving = batch if place["more"] else None
        self._start_waiting(now)

    def _next_fits(self) -> bool:
        """Whether a task waits, and the first has a slot."""
        for held in self.waiting.values():
            return self._slots.fits(held.lease["type"])
        return False

    def _start_waiting(self, now: float) -> None:
        while self._next_fits():
            held = self.waiting.popitem(last=False)[1]
            batch = held.batch
            if batch is None:
                self._start(held, now)
            elif batch is self._arriving:  # It is incomplete, so put its lease back at the front.
                self.waiting[held.token] = held
                self.waiting.move_to_end(held.token, last=False)
                return
            else:
                others = [
                    self.waiting.pop(token) for token in batch.tokens if token in self.waiting
                ]
                self._start_batch(batch, [held, *others], now)

    def _start_batch(self, batch: HeldBatch, items: list[HeldLease], now: float) -> None:
        self._slots.take(items[0].lease["type"])
        batch.running = len(items)
        for held in items:
            held.hold, held.since = RUNNING, now
            self.renewed.add(held.token)
        leases = [held.lease for held in items]
        if [lease for lease in leases if "at_most_once" in lease]:
            self._report_start(items)
        else:
            self._calls.actions.append(StartBatch(leases))

    def _start(self, held: HeldLease, now: float) -> None:
        self._slots.take(held.lease["type"])
        held.hold = RUNNING
        held.since = now
        self.renewed.add(held.token)
        if "at_most_once" in held.lease:
            self._report_start([held])
        else:
            self._calls.actions.append(Start(held.lease))

    def _report_start(self, items: list[HeldLease]) -> None:
        """Have the start of the tasks in one slot stored. The reply leads to `end_starting`."""
        self._starting[items[0].token] = items
        for held in items:
            held.hold = Hold.STARTING
        tokens = [held.token for held in items]
        self._calls.ask("heartbeat", {"id": self.worker_id, "starting": tokens})

    def _undo_start(self, leases: Sequence[Object]) -> None:
        self._slots.give(leases[0]["type"])
        for lease in leases:
            held = self._by_token[lease["lease_token"]]
            log.info("task %s returns to its queue, because the worker has stalled", held.task_id)
            held.hold = REPORTING
            self._report(held)

    def _cancel(self, held: HeldLease) -> None:
        if held.hold is RUNNING:
            self._calls.actions.append(Stop(held.token))
        elif held.hold is Hold.STARTING:
            self.return_starting((held.token,))
        elif held.hold is WAITING:
            # A workflow that arrives cancelled must run once more, so it would only come back.
            must_run = held.lease["cancel_requested"] and held.lease.get("steps")
            if not must_run:
                self._return(held)  # The cluster then ends the task as cancelled.

    def _return(self, held: HeldLease) -> None:
        del self.waiting[held.token]
        held.hold = REPORTING
        self.renewed.add(held.token)
        self._report(held)

    def _remove(self, token: int) -> None:
        self.renewed.discard(token)
        del self._by_token[token]

    # Reports.

    def progress(self, token: int, value: Any) -> None:
        """Report a task's progress. Only the latest value is sent."""
        held = self._by_token.get(token)
        if held is not None and held.hold is RUNNING:
            held.progress = (value,)
            held.is_progress_sent = False
            self._report(held)

    def report_again(self) -> None:
        """Repeat the unanswered reports on a new connection."""
        self._results = []
        self._batches = self._results_bytes = 0
        for held in self._by_token.values():
            held.is_reporting = False
            self._report(held)
        for items in self._starting.values():
            self._report_start(items)

    @property
    def is_batch_due(self) -> bool:
        """Whether to call `send_batch` now.

        While tasks wait for a slot, the next batch is sent only after earlier batches are answered.
        A log entry costs the nodes more than a short task costs the worker. So the results also
        wait until half of the prefetched tasks are done, or the others have gone back.
        """
        if not (self._results and self.waiting):
            return bool(self._results)
        if self._batches:
            return False
        may_wait = self._may_collect and not self._slots.free
        return not may_wait or len(self._results) >= len(self.waiting)

    def send_batch(self) -> None:
        """Send the collected results in one call."""
        results, self._results = self._results, []
        self._results_bytes, self._may_collect = 0, True
        if len(results) == 1 and not self.waiting:
            self._send(self._by_token[results[0][1]])
        elif results:
            self._batches += 1
            self._calls.ask("complete_batch", {"results": results})

    def batch_replied(self, ask: Ask, status: int, value: Object) -> None:
        """Handle the response to a batch.

        The response does not say why a result was refused, so each refused result is sent again in
        a call of its own.
        """
        self._batches -= 1
        refused = frozenset(value.get("refused", ()))
        for _, token, *_ in ask.body["results"]:
            if status >= 400 or token in refused:
                self._send(self._by_token[token])
            else:
                self._remove(token)

    def replied(self, token: int, ask: Ask, status: int, value: Object) -> None:
        """Handle the response to a report about one lease."""
        held = self._by_token.get(token)
        if held is None:
            return
        held.is_reporting = False
        held.failures = 0
        if status >= 400 and ask.name != "release":
            detail = value.get("detail", f"HTTP {status}")
            code = value.get("code")
            instead = without_pause(held.outcome, code) if ask.name == "fail" else None
            if instead is not None:
                held.outcome = instead
                effect = "the task is retried without a pause"
                log.warning("task %s: Retry was rejected: %s; %s", held.task_id, detail, effect)
                self._report(held)
                return
            if (ask.name, code) != ("suspend", "lease_lost"):  # That run wanted to end anyway.
                log.warning("task %s: the call %r was rejected: %s", held.task_id, ask.name, detail)
            # These statuses say that the task or the lease is gone, not that the result is bad.
            if ask.name == "complete" and status not in {404, 409, 410}:
                # Another attempt would produce the same invalid result.
                held.outcome = failure(UnreportableError(detail))
                self._report(held)
                return
            if ask.name in ("suspend", "restart") and code not in ("lease_lost", "task_unknown"):
                held.outcome = unsuspended(detail)
                self._report(held)
                return
        if ask.name == "progress":
            if held.is_progress_sent:
                held.progress = None
            self._report(held)
        else:
            self._remove(token)

    def breaks_nodes(self, ask: Ask) -> bool:
        """Count an internal error that a node returned for this call.

        Return True if there have been so many that the call must not be repeated.
        """
        held = None if ask.token is None else self._by_token.get(ask.token)
        if held is None:
            return False
        held.failures += 1
        return held.failures > FAILURES_MAX

    def _report(self, held: HeldLease, *, may_batch: bool = False) -> None:
        """Send the next report about a lease, unless one is already in progress."""
        has_update = held.hold is REPORTING or (held.hold is RUNNING and held.progress is not None)
        if held.is_reporting or not has_update or not self._calls.is_connected:
            return
        held.is_reporting = True
        outcome = held.outcome
        bytes_max = BATCHED_BYTES_MAX if held.batch is None else RESULTS_BYTES_MAX
        if (
            may_batch
            and isinstance(outcome, Completed)
            and (size := outcome.size + len(outcome.unset or "")) <= bytes_max
            and not outcome.read  # A batch has no place for it.
        ):
            if self._results_bytes + size > RESULTS_BYTES_MAX:
                self.send_batch()
            self._results_bytes += size
            if held.batch is not None:  # The items of a batch handler are many already.
                self._may_collect = False
            item = (held.task_id, held.token, outcome.result)
            self._results.append(item if outcome.unset is None else (*item, outcome.unset))
            if len(self._results) == BATCH_RESULTS_MAX:
                self.send_batch()
        else:
            self._send(held)

    def _send(self, held: HeldLease) -> None:
        """Send the lease's pending progress, or else its outcome, in a call of its own."""
        outcome = held.outcome
        body: dict[str, object] = {"id": held.task_id, "lease_token": held.token}
        if held.progress is not None:
            held.is_progress_sent = True
            name, body["progress"] = "progress", held.progress[0]
        elif isinstance(outcome, Completed):
            name, body["result"] = "complete", outcome.result
            if outcome.unset is not None:
                body["unset"] = outcome.unset
            if outcome.upload is not None:
                body["upload"] = outcome.upload
            if outcome.read:
                body["read"] = outcome.read
        elif isinstance(outcome, Suspended):
            name = outcome.call
            body |= outcome.fields
        elif outcome is None or outcome.is_returned or (outcome.interrupted and self.is_draining):
            # The task has not run, or the shutdown caused its failure.
            name, body = "release", _release_of(held)
        else:
            name = "fail"
            body |= _failure_fields(outcome, held)
        self._calls.ask(name, body, held.token)


def _failure_fields(failed: Failed, held: HeldLease) -> dict[str, object]:
    fields: dict[str, object] = {"error": failed.error, "retry": failed.retry}
    if not failed.started:
        fields["started"] = False
    if failed.is_mistake and "pauses" in held.lease:  # Older nodes refuse the field.
        fields["mistake"] = True
    if failed.exception is not None:
        fields["exception"] = failed.exception
    return fields | (failed.choice or {}) | (failed.cause or {})


def _release_of(held: HeldLease) -> dict[str, object]:
    """The body of the call that gives a task back."""
    body: dict[str, object] = {"id": held.task_id, "lease_token": held.token}
    is_unstarted = held.outcome is None or not getattr(held.outcome, "started", True)
    return body | {"started": False} if is_unstarted and "at_most_once" in held.lease else body

"""Records the last hour's throughput, waiting tasks and elections for the dashboard.

The hour is divided into ten-second intervals, called steps. Each node records its own history from
the log entries that it applies. The history takes about 60 KB of memory, and is not written to
disk. After a restart, a node copies the history of the time before its restart from another node.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping
from operator import sub
from typing import Any, NamedTuple

from quorate.base.errors import NotCaughtUp
from quorate.cluster.histogram import Distribution
from quorate.cluster.replica import Replica
from quorate.cluster.replication.status import ClusterStatus
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.scheduling.queries import ListQueues
from quorate.gateway.delivery.notifier import Notifier
from quorate.gateway.schema.queries import LIST_LIMIT_MAX, STALE
from quorate.gateway.server.member_views import MemberViews
from quorate.gateway.server.queue_history import QueueHistory
from quorate.protocol import types
from quorate.protocol.wire import timestamps
from quorate.protocol.wire.ids import wall_ms

STEP_MS = 10_000
STEPS_MAX = 360
MARKS_MAX = 200
SAMPLE_SECONDS = 1.0  # How often the recorder checks the cluster's status.
RATE_STEPS = 6  # A queue's rate is averaged over this many ten-second steps (one minute).
# After its start, a node asks the others for their history once a second, at most this many times.
ADOPT_TRIES = 20
_COUNTED = ("submitted", "completed", "failed", "retrying")  # The kinds of events that are counted.


class Step(NamedTuple):
    """What happened in ten seconds, and how many tasks waited at the end of them."""

    submitted: int
    completed: int
    failed: int
    retrying: int  # Failed attempts of tasks that are tried again.
    waiting: int
    oldest_seconds: float  # How long the oldest waiting task had waited.


class Mark(NamedTuple):
    """A cluster event, such as an election, that may explain a change in the dashboard's charts."""

    time_ms: int
    kind: str  # leader_changed, quorum_lost, node_lost, node_back or node_started.
    node: str


class History:
    """The recorded cluster events (`Mark`) and ten-second intervals (`Step`).

    A step's number is its Unix time divided by the length of a step.
    """

    def __init__(self, start: Mark) -> None:
        # `adopt` may replace this with an earlier time from another node's history.
        self.leader_since_ms = start.time_ms
        self.queues = QueueHistory()
        self._steps: dict[int, Step] = {}
        self._marks: deque[Mark] = deque([start], maxlen=MARKS_MAX)

    def add(self, number: int, step: Step) -> None:
        """Add a step, and forget steps that are more than an hour old."""
        self._steps[number] = step
        for old in [key for key in self._steps if key <= number - STEPS_MAX]:
            del self._steps[old]

    def mark(self, mark: Mark) -> None:
        """Add a mark."""
        self._marks.append(mark)
        if mark.kind == "leader_changed":
            self.leader_since_ms = mark.time_ms

    def adopt(self, other: Mapping[str, Any]) -> None:
        """Add another node's history for the time before this node's first step.

        Raises:
            KeyError, TypeError, ValueError: the argument is not in the format of `serialize`.
        """
        end = _unix_ms(other["until"]) // STEP_MS
        rows = list(zip(*(other["steps"][name] for name in Step._fields), strict=True))[-STEPS_MAX:]
        steps = {
            number: Step(*row)
            for number, row in enumerate(rows, start=end - len(rows))
            if None not in row
        }
        marks = [
            Mark(_unix_ms(mark["time"]), str(mark["kind"]), str(mark["node"]))
            for mark in other["marks"]
        ]
        started_ms = self._marks[0].time_ms
        if not any(mark.kind == "leader_changed" for mark in self._marks):
            self.leader_since_ms = min(self.leader_since_ms, _unix_ms(other["leader_since"]))
        self._steps = steps | self._steps
        earlier = [mark for mark in marks if mark.time_ms < started_ms]
        self._marks = deque([*earlier, *self._marks], maxlen=MARKS_MAX)
        self.queues.adopt(other["queues"])

    def serialize(self) -> types.History:
        """The history as the API describes it. Steps without data are null."""
        last = max(self._steps, default=self._marks[-1].time_ms // STEP_MS - 1)
        first = min(self._steps, default=last + 1)
        steps = [self._steps.get(number) for number in range(first, last + 1)]
        oldest_ms = (last + 1 - STEPS_MAX) * STEP_MS
        return {
            "leader_since": timestamps.format_ms(self.leader_since_ms),
            "until": timestamps.format_ms((last + 1) * STEP_MS),
            "step_seconds": STEP_MS // 1000,
            "steps": {
                "submitted": [step and step.submitted for step in steps],
                "completed": [step and step.completed for step in steps],
                "failed": [step and step.failed for step in steps],
                "retrying": [step and step.retrying for step in steps],
                "waiting": [step and step.waiting for step in steps],
                "oldest_seconds": [step and step.oldest_seconds for step in steps],
            },
            "marks": [
                {"time": timestamps.format_ms(mark.time_ms), "kind": mark.kind, "node": mark.node}
                for mark in self._marks
                if mark.time_ms >= oldest_ms
            ],
            "queues": self.queues.serialize((last + 1) * STEP_MS - 1),
        }


class Recorder:
    """Records the history of one node."""

    def __init__(
        self, replica: Replica, notifier: Notifier, *, clock_ms: Callable[[], int] = wall_ms
    ) -> None:
        self.history = History(Mark(clock_ms(), "node_started", replica.node_id))
        self._replica = replica
        self._notifier = notifier
        self._clock_ms = clock_ms
        self._number = clock_ms() // STEP_MS  # Of the step in progress.
        self._counted = self._counts()  # The event counters at the start of that step.
        # Copies of the histogram of disk syncs, one from the start of each recent step.
        self._syncs = deque([replica.sync_seconds.copy()], maxlen=RATE_STEPS)
        self._flows: deque[Counter[tuple[str | None, str]]] = deque(maxlen=RATE_STEPS)
        self._elections = 0
        self._had_quorum = False
        self._reachable: dict[str, bool] = {}

    async def run(self, views: MemberViews) -> None:
        """Record until cancelled."""
        tries = ADOPT_TRIES
        while True:
            await asyncio.sleep(SAMPLE_SECONDS)
            await self.sample()
            if tries > 0:
                is_adopted = self._adopt(await views.read("/cluster/history"))
                tries = 0 if is_adopted else tries - 1

    def rate(self, queue: str, kind: str) -> float | None:
        """How many tasks of *queue* were "submitted" or "completed" per second, if known."""
        if len(self._flows) < RATE_STEPS:
            return None
        count = sum(flows[queue, kind] for flows in self._flows)
        return round(count / (RATE_STEPS * STEP_MS / 1000), 3)

    def recent_syncs(self) -> Distribution:
        """How long the syncs of the log took in the last minute."""
        return self._replica.sync_seconds.since(self._syncs[0])

    async def sample(self) -> None:
        """Record changes of the cluster, and add a step once its ten seconds are over."""
        now_ms = self._clock_ms()
        for kind, node in self._changes(self._replica.status()):
            self.history.mark(Mark(now_ms, kind, node))
        number = now_ms // STEP_MS
        if number > self._number:
            self._flows.append(self._notifier.take_flows())
            self._syncs.append(self._replica.sync_seconds.copy())
            with contextlib.suppress(NotCaughtUp):  # The node is out of service.
                self.history.add(number - 1, await self._step(now_ms))
            self._number = number

    def _adopt(self, histories: Iterable[Mapping[str, Any]]) -> bool:
        """Copy the longest of the other nodes' histories. Returns False if all are empty."""
        longest = max(histories, key=_length, default={})
        if not _length(longest):
            return False
        with contextlib.suppress(KeyError, TypeError, ValueError):
            self.history.adopt(longest)
        return True

    def _changes(self, status: ClusterStatus) -> Iterable[tuple[str, str]]:
        """Yield `(kind, node)` for each cluster event since the last call; remember *status*."""
        elections = self._notifier.event_counts["leader_changed"]
        if elections != self._elections and status.leader:
            self._elections = elections
            yield "leader_changed", status.leader
        if self._had_quorum and not status.has_quorum:
            yield "quorum_lost", status.node_id
        self._had_quorum = status.has_quorum
        for member in status.members:
            was_reachable = self._reachable.get(member.id)
            if was_reachable is not None and was_reachable != member.is_reachable:
                yield ("node_back" if member.is_reachable else "node_lost"), member.id
            # Do not report a node as lost before it has connected for the first time.
            if member.is_reachable or was_reachable is not None:
                self._reachable[member.id] = member.is_reachable

    async def _step(self, now_ms: int) -> Step:
        """End the step in progress: restart the counts, and record each queue's waiting tasks."""
        before, self._counted = self._counted, self._counts()
        submitted, completed, failed, retrying = map(sub, self._counted, before)
        result = await self._replica.read(ListQueues(LIST_LIMIT_MAX), consistency=STALE.consistency)
        queues = result.value.queues
        cluster_ms = self._replica.cluster_now_ms()
        waiting = {queue.name: dict(queue.by_status)[TaskStatus.PENDING] for queue in queues}
        self.history.queues.add(now_ms - 1, waiting)
        pending_since = (queue.pending_since_ms for queue in queues)
        since_ms = [time_ms for time_ms in pending_since if time_ms is not None]
        oldest_seconds = max(0, cluster_ms - min(since_ms, default=cluster_ms)) / 1000
        return Step(submitted, completed, failed, retrying, sum(waiting.values()), oldest_seconds)

    def _counts(self) -> list[int]:
        return [self._notifier.event_counts[kind] for kind in _COUNTED]


def _unix_ms(text: str) -> int:
    parsed = timestamps.parse(text)
    if parsed is None:
        raise ValueError(f"{text!r} is not a time")
    return parsed


def _length(history: Mapping[str, Any]) -> int:
    with contextlib.suppress(KeyError, TypeError):
        return len(history["steps"]["submitted"])
    return 0

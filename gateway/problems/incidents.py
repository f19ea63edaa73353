"""Groups retrying, paused and failed tasks into incidents: one incident for each error.

A plain task, a step, a child and the workflow that fails with it all belong to one incident.
"""

from __future__ import annotations

from collections import Counter

from quorate.cluster.state_machine.read_only.problems.census import Tally
from quorate.cluster.state_machine.read_only.problems.retrying import Group, Retrying
from quorate.cluster.state_machine.read_only.searches.causes import Share
from quorate.cluster.state_machine.records.error_groups import Cause, cause_of, innermost
from quorate.protocol import types
from quorate.protocol.wire import timestamps

INCIDENTS_MAX = 20_000  # Further errors are counted as one incident.
_OTHERS = cause_of("(many other errors)")
_UNUSUAL_MIN = 3  # With fewer failed attempts, the cause may be chance.
_RECENT_MS = 600_000  # Dead letters are a warning for this long after the last one.


class Incident(Tally):
    """The tasks with one error."""

    __slots__ = (
        "_cause",
        "_first_ms",
        "_last_ms",
        "_polling",
        "_statuses",
        "_unusual",
        "children",
        "error",
        "failed",
        "paused",
        "queues",
    )

    def __init__(self, error: str, cause: Cause) -> None:
        super().__init__()
        self.error = error  # The title. As the filter `error_group`, it selects these tasks.
        self._cause = cause
        self.failed = self.children = 0  # Dead letters, and failed children.
        self.paused = 0
        self.queues: set[str] = set()
        self._unusual = 0  # The failed attempts that exceed the usual noise.
        self._polling = 0  # The tasks that have asked for their retry, and have most attempts left.
        self._first_ms: int | None = None  # When the first task failed.
        self._last_ms = 0
        self._statuses: set[types.TaskStatus] = set()  # Of the tasks that have attempts left.

    def level(self, now_ms: int) -> types.WorkProblemLevel | None:
        """How serious it is; None if its failures are the usual noise."""
        if self.paused or self._unusual >= _UNUSUAL_MIN:
            return "error"
        if not (self.failed or self.children):
            return "notice" if self._polling >= _UNUSUAL_MIN else None
        return "warning" if self.children or now_ms - self._last_ms <= _RECENT_MS else "notice"

    def filters(self, calendar_offset_ms: int) -> list[types.WorkFilter]:
        """The search filters that find the incident's tasks: one for each status."""
        filters: list[types.WorkFilter] = [
            {"status": status} for status in sorted(self._statuses, reverse=True)
        ]
        if self.paused:
            filters.append({"paused": True})
        if self._first_ms is not None:
            after = timestamps.format_ms(self._first_ms + calendar_offset_ms)
            filters.append({"status": "failed", "finished_after": after})
        for work_filter in filters:
            # A space stands for no error, since URLs omit empty filters.
            work_filter["error_group"] = self._cause.group or " "
            work_filter["error_variant"] = self._cause.in_any_step
            if len(self.queues) == 1:
                (work_filter["queue"],) = self.queues
        return filters

    def add_retrying(self, key: Group, group: Retrying) -> None:
        """Add tasks that wait for another attempt, or for a resume."""
        self._add(key.queue, group.count, group.since_ms or 0, group.task_id)
        self.types.update(group.types)
        self.tenants.update(group.tenants)
        self._unusual += group.unusual
        self._polling += group.polling
        if key.is_paused:
            self.paused += group.count
        else:
            self._statuses.add("blocked" if key.is_step else "retrying")

    def add_failed(self, share: Share, *, are_children: bool) -> None:
        """Add dead letters, or failed children."""
        first_ms = min(share.times)
        last_ms, task_id, _ = share.last
        self._add(share.queue, len(share.times), first_ms, task_id)
        self.types.update(share.types)
        self.tenants.update(filter(None, share.tenants))
        if are_children:
            self.children += len(share.times)
        else:
            self.failed += len(share.times)
        self._last_ms = max(self._last_ms, last_ms)
        self._first_ms = min(first_ms, self._first_ms or first_ms)

    def _add(self, queue: str, count: int, since_ms: int, task_id: str | None) -> None:
        self.count += count
        self.queues.add(queue)
        if self.since_ms is None or since_ms < self.since_ms:
            self.since_ms, self.task_id = since_ms, task_id


class Incidents:
    """All incidents, by the cause of their error."""

    def __init__(self) -> None:
        self.by_cause: dict[Cause, Incident] = {}  # These causes name no step.
        # How many failed tasks they have, by the kind of symptom, the queue and the type.
        self.failed: Counter[tuple[str, str, str]] = Counter()

    def of(self, cause: Cause, line: str) -> Incident:
        """Return or create the incident for an error with this *cause* and this first *line*."""
        cause = Cause(cause.group, cause.code)
        if cause not in self.by_cause and len(self.by_cause) >= INCIDENTS_MAX:
            cause, line = _OTHERS, _OTHERS.group
        if cause not in self.by_cause:
            self.by_cause[cause] = Incident(innermost(line), cause)
        return self.by_cause[cause]

    def add_failed(self, kind: str, share: Share) -> None:
        """Add failed tasks, which count as this *kind* of symptom."""
        _, _, error = share.last
        self.of(share.cause, error).add_failed(share, are_children=kind == "failed_children")
        for type_, count in Counter(share.types).items():
            self.failed[kind, share.queue, type_] += count

"""Groups retrying and failed tasks into incidents: one incident for each error.

A plain task, a step, a child and the workflow that fails with it all belong to one incident.
"""

from __future__ import annotations

from collections import Counter
from functools import lru_cache

from quorate.cluster.frozen_texts import StepFailure
from quorate.cluster.state_machine.problems.census import Tally
from quorate.cluster.state_machine.problems.retrying import Group, Retrying
from quorate.cluster.state_machine.records.error_groups import Cause, cause_of
from quorate.cluster.state_machine.searches.causes import Share
from quorate.protocol import types
from quorate.protocol.wire import timestamps

INCIDENTS_MAX = 20_000  # Further errors are counted as one incident.
_UNUSUAL_MIN = 3  # With fewer failed attempts, the cause may be chance.
_RECENT_MS = 600_000  # Dead letters are a warning for this long after the last one.
_KEY_CHARACTERS = 120  # Errors are compared by this prefix: a step's is cut before a task's.


class Incident(Tally):
    """The tasks with one error."""

    __slots__ = (
        "_failed_causes",
        "_last_ms",
        "_polling",
        "_retrying_causes",
        "_step_types",
        "_unusual",
        "children",
        "error",
        "failed",
        "queues",
    )

    def __init__(self, error: str) -> None:
        super().__init__()
        self.error = error
        self.failed = self.children = 0  # Dead letters, and failed children.
        self.queues: set[str] = set()
        self._unusual = 0  # The failed attempts that exceed the usual noise.
        self._polling = 0  # The tasks that have asked for their retry, and have most attempts left.
        self._last_ms = 0  # When the last task failed.
        self._failed_causes: dict[Cause, int] = {}  # With the time of the first failure.
        self._retrying_causes: dict[Cause, None] = {}
        self._step_types: dict[str, None] = {}

    def level(self, now_ms: int) -> types.WorkProblemLevel | None:
        """How serious it is; None if its failures are the usual noise."""
        if self._unusual >= _UNUSUAL_MIN:
            return "error"
        if not (self.failed or self.children):
            return "notice" if self._polling >= _UNUSUAL_MIN else None
        return "warning" if self.children or now_ms - self._last_ms <= _RECENT_MS else "notice"

    def filters(self, calendar_offset_ms: int) -> list[types.WorkFilter]:
        """The search filters that find the incident's tasks.

        No filter matches the error of a step, so tasks with a retrying step are found by type.
        """
        filters: list[types.WorkFilter] = [
            {"status": "retrying", **_cause_filter(cause)} for cause in self._retrying_causes
        ]
        filters += [{"status": "blocked", "type": type_} for type_ in self._step_types]
        for cause, first_ms in self._failed_causes.items():
            after = timestamps.format_ms(first_ms + calendar_offset_ms)
            filters.append({"status": "failed", **_cause_filter(cause), "finished_after": after})
        if len(self.queues) == 1:
            (queue,) = self.queues
            for work_filter in filters:
                work_filter["queue"] = queue
        return filters

    def add_retrying(self, key: Group, group: Retrying) -> None:
        """Add tasks that wait for another attempt."""
        self._add(key.queue, group.count, group.since_ms or 0, group.task_id)
        self.types.update(group.types)
        self.tenants.update(group.tenants)
        self._unusual += group.unusual
        self._polling += group.polling
        if key.is_step:
            self._step_types[key.type] = None
        else:
            self._retrying_causes[key.cause] = None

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
        earlier_ms = self._failed_causes.get(share.cause, first_ms)
        self._failed_causes[share.cause] = min(first_ms, earlier_ms)

    def _add(self, queue: str, count: int, since_ms: int, task_id: str | None) -> None:
        self.count += count
        self.queues.add(queue)
        if self.since_ms is None or since_ms < self.since_ms:
            self.since_ms, self.task_id = since_ms, task_id


class Incidents:
    """All incidents, by the cause of their error."""

    def __init__(self) -> None:
        self.by_cause: dict[Cause | None, Incident] = {}  # None: all beyond `INCIDENTS_MAX`.
        # How many failed tasks they have, by the kind of symptom, the queue and the type.
        self.failed: Counter[tuple[str, str, str]] = Counter()

    def of(self, error: str) -> Incident:
        """Return or create the incident for *error*, which is the first line of an error."""
        error, cause = _root_of(error)
        if cause not in self.by_cause and len(self.by_cause) >= INCIDENTS_MAX:
            return self.by_cause.setdefault(None, Incident("(many other errors)"))
        if cause not in self.by_cause:
            self.by_cause[cause] = Incident(error)
        return self.by_cause[cause]

    def add_failed(self, kind: str, share: Share) -> None:
        """Add failed tasks, which count as this *kind* of symptom."""
        _, _, error = share.last
        self.of(error).add_failed(share, are_children=kind == "failed_children")
        for type_, count in Counter(share.types).items():
            self.failed[kind, share.queue, type_] += count


@lru_cache(maxsize=4_096)
def _root_of(line: str) -> tuple[str, Cause]:
    error = StepFailure.error_in(line)
    group, variant = cause_of(error)
    return error, Cause(group[:_KEY_CHARACTERS], variant)


def _cause_filter(cause: Cause) -> types.WorkFilter:
    """The filter for *cause*. A space stands for no error, since URLs omit empty filters."""
    return {"error_group": cause.group or " ", "error_variant": cause.variant}

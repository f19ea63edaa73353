"""Makes the list of problems from the counts, and the metric from that list."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from functools import partial
from typing import Any, NamedTuple, cast

from prometheus_client.core import GaugeMetricFamily, Metric

from quorate.cluster.state_machine.read_only.problems.census import Problems, Subject, Tally
from quorate.cluster.state_machine.read_only.problems.endless import REPEATING_TASKS, Skips
from quorate.cluster.state_machine.read_only.problems.limited_steps import StepBacklog
from quorate.cluster.state_machine.read_only.problems.progress import (
    Backlog,
    LongRuns,
    SlowRuns,
    Stall,
)
from quorate.cluster.state_machine.read_only.problems.stuck import HeldKeys, Unserved
from quorate.cluster.state_machine.read_only.problems.troubled_workers import Blocked
from quorate.cluster.state_machine.read_only.problems.unread_signals import Unread
from quorate.cluster.state_machine.read_only.symptoms import Symptoms
from quorate.cluster.state_machine.records.durations import OTHER
from quorate.cluster.state_machine.records.error_patterns import first_line, shortened
from quorate.cluster.state_machine.statistics.lapses import SKIPPED
from quorate.gateway import time_slices
from quorate.gateway.problems import wording
from quorate.gateway.problems.incidents import Incident, Incidents
from quorate.gateway.problems.kinds import KINDS, format_summary, incident_advice
from quorate.protocol import types
from quorate.protocol.wire import timestamps

NAMES_MAX = 5
_LEVELS = ("error", "warning", "notice")
_ORDER = {kind: position for position, kind in enumerate(KINDS)}


class Counts(NamedTuple):
    """The findings about the cluster's tasks and workers, from which the list is made."""

    found: Problems
    incidents: Incidents
    symptoms: Symptoms
    unchecked: tuple[str, ...]  # The kinds of problems that were not checked.
    now_ms: int  # Wall time.
    calendar_offset_ms: int


class _RatedProblem(NamedTuple):
    """A problem with its level of severity."""

    kind: types.WorkProblemKind
    level: types.WorkProblemLevel
    subject: Subject
    tally: Tally

    @property
    def rank(self) -> tuple[int, int, int, Subject]:
        return _LEVELS.index(self.level), _ORDER[self.kind], -self.tally.count, self.subject


async def list_problems(counts: Counts, limit: int) -> types.WorkProblems:
    """The *limit* most serious problems of each kind, and the numbers of the others."""
    rated = _rate_problems(counts)
    ranked = await time_slices.convert_all(lambda problem: (problem.rank, problem), rated)
    kept = []
    taken = Counter[str]()
    omitted = Counter[tuple[types.WorkProblemKind, types.WorkProblemLevel]]()
    for _, problem in sorted(ranked, key=lambda pair: pair[0]):
        taken[problem.kind] += 1
        if taken[problem.kind] <= limit:
            kept.append(problem)
        else:
            omitted[problem.kind, problem.level] += 1
    return {
        "problems": await time_slices.convert_all(partial(_serialize_problem, counts), kept),
        "omitted": [
            {"kind": kind, "level": level, "count": count}
            for (kind, level), count in omitted.items()
        ],
        "unchecked": [kind for kind in KINDS if kind in counts.unchecked],
        "checked": [kind for kind in KINDS if kind not in counts.unchecked],
    }


def metric(problems: types.WorkProblems) -> Metric:
    """Count the problems in a gauge. One with several queues or types gets the label `OTHER`."""
    family = GaugeMetricFamily(
        "quorate_work_problems",
        "Problems of tasks, queues, schedules and workers, as `GET /statistics/problems` lists "
        "them.",
        labels=["kind", "level", "queue", "type"],
    )
    counts = Counter({(kind, spec.level, OTHER, OTHER): 0 for kind, spec in KINDS.items()})
    for problem in problems["problems"]:
        queue = problem["queues"][0] if len(problem["queues"]) == 1 else OTHER
        type_ = problem["types"][0]["name"] if problem["type_count"] == 1 else OTHER
        counts[problem["kind"], problem["level"], queue, type_] += 1
    for more in problems["omitted"]:
        counts[more["kind"], more["level"], OTHER, OTHER] += more["count"]
    for labels, count in counts.items():
        kind = labels[0]
        if count or kind not in problems["unchecked"]:  # A 0 for an unchecked kind would mislead.
            family.add_metric(labels, count)
    return family


def most_common(counts: Counter[str]) -> list[types.NamedCount]:
    """The names with the most tasks."""
    return [{"name": name, "count": count} for name, count in counts.most_common(NAMES_MAX)]


def _rate_problems(counts: Counts) -> Iterator[_RatedProblem]:
    # A schedule's skipped runs are not listed beside the task that causes them.
    causes = [tally for tally in counts.found.values() if isinstance(tally, LongRuns)]
    held_up = {name for tally in causes for name in tally.schedules}
    for subject, tally in counts.found.items():
        kind = cast("types.WorkProblemKind", subject.kind)
        if kind != SKIPPED or subject.name not in held_up:
            yield _RatedProblem(kind, _level_of(kind, tally, counts.now_ms), subject, tally)
    for incident in counts.incidents.by_cause.values():
        if level := incident.level(counts.now_ms):
            yield _RatedProblem("failing_tasks", level, Subject("", name=incident.error), incident)
    for group, count in counts.symptoms.counts.items():
        kind = cast("types.WorkProblemKind", group.kind)
        tally = Tally()
        # Failed tasks that belong to an incident are listed there, and must not count twice.
        tally.count = count - counts.incidents.failed[group.kind, group.queue, group.type]
        if tally.count > 0 and Subject(*group) not in counts.found:
            yield _RatedProblem(kind, KINDS[kind].level, Subject(*group), tally)


def _level_of(kind: types.WorkProblemKind, tally: Tally, now_ms: int) -> types.WorkProblemLevel:
    match tally:
        case Unserved():
            return "error" if tally.is_error(now_ms) else "notice"
        case Stall():
            return "error" if tally.is_error(now_ms) else "warning"
        case Backlog():
            return "warning" if tally.is_growing else "notice"
        case Skips():
            return "warning" if tally.is_warning(now_ms) else "notice"
    return KINDS[kind].level


def _serialize_problem(counts: Counts, rated: _RatedProblem) -> types.WorkProblem:
    kind, level, subject, tally = rated
    by_type = Counter({subject.type: tally.count}) if subject.type else tally.types
    since_ms = tally.since_ms
    problem: types.WorkProblem = {
        "kind": kind,
        "level": level,
        "summary": format_summary(kind, tally.count),
        "subject": "",
        "advice": KINDS[kind].advice,
        "count": tally.count,
        "since": timestamps.format_ms(since_ms + counts.calendar_offset_ms) if since_ms else None,
        "task_id": tally.task_id,
        "queues": [subject.queue] if subject.queue else [],
        "type_count": len(by_type),
        "types": most_common(by_type),
        "tenant_count": len(tally.tenants),
        "tenants": most_common(tally.tenants),
        "filters": [],
        "error": None,
        "retrying": 0,
        "paused": 0,
        "failed": 0,
        "failed_children": 0,
        "key": None,
        "signal": None,
        "awaited_signal": None,
    }
    if isinstance(tally, Incident):
        _add_incident(problem, tally, counts)
    else:
        problem["filters"] = [_filter_of(kind, subject)]
    name = KINDS[kind].name.format(subject.name, subject.worker_id) if subject.name else ""
    problem["subject"] = _subject_of(problem, name)
    _add_details(problem, subject, tally, counts.now_ms)
    return problem


def _add_details(problem: types.WorkProblem, subject: Subject, tally: Tally, now_ms: int) -> None:
    match tally:
        case Stall():
            wording.add_stall(problem, tally)
        case LongRuns() if subject.kind == REPEATING_TASKS:
            wording.add_repeats(problem, tally, now_ms)
        case LongRuns():
            wording.add_long_runs(problem, tally, now_ms)
        case Blocked():
            wording.add_blocked(problem, tally, subject.name)
        case Skips():
            wording.add_skips(problem, tally)
        case Unserved() if tally.similar:
            problem["subject"] += f"; a worker serves {tally.similar}"
        case Unread():
            problem["signal"], problem["awaited_signal"] = tally.signal, tally.awaited
        case HeldKeys():
            problem["error"] = shortened(first_line(tally.error)) or None
        case SlowRuns():
            wording.add_slow_runs(problem, tally)
        case StepBacklog():
            wording.add_backlog(problem, tally)
            problem["filters"][0]["status"] = "blocked"
        case Backlog():
            wording.add_backlog(problem, tally)


def _subject_of(problem: types.WorkProblem, name: str) -> str:
    type_names = [entry["name"] for entry in problem["types"]]
    names = wording.format_names(type_names, problem["type_count"])
    where = wording.format_names(problem["queues"])
    plural = "s" if len(problem["queues"]) > 1 else ""
    place = f"the queue{plural} {where}" if where else ""
    if problem["kind"] == "lost_worker" and problem["count"] > 1:
        name = f"last {name}"
    text = " in ".join(filter(None, (names, place))) + name
    return text or "further types"


def _add_incident(problem: types.WorkProblem, incident: Incident, counts: Counts) -> None:
    paused, failed, children = incident.paused, incident.failed, incident.children
    retrying = incident.count - paused - failed - children
    parts = []
    if retrying:
        parts.append(f"{retrying:,} {'task is' if retrying == 1 else 'tasks are'} retrying")
    if paused:
        parts.append(f"{paused:,} {'task is' if paused == 1 else 'tasks are'} paused")
    if failed:
        parts.append(format_summary("failing_tasks", failed))
    if children:
        parts.append(format_summary("failed_children", children))
    problem["summary"] = ", and ".join(parts)
    problem["advice"] = incident_advice(retrying, paused, failed + children)
    problem["error"] = incident.error
    problem["queues"] = sorted(incident.queues)
    problem["retrying"] = retrying
    problem["paused"] = paused
    problem["failed"] = failed
    problem["failed_children"] = children
    problem["filters"] = incident.filters(counts.calendar_offset_ms)


def _filter_of(kind: types.WorkProblemKind, subject: Subject) -> types.WorkFilter:
    fields: dict[str | None, Any] = {
        "status": KINDS[kind].status,
        "queue": subject.queue,
        "type": subject.type,
        "worker": subject.worker_id,
        KINDS[kind].name_filter: subject.name,
    }
    # A kind without a `name_filter` has added the key None.
    present = {name: value for name, value in fields.items() if name and value}
    return cast("types.WorkFilter", present)

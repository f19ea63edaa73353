"""Says how serious each kind of symptom is, and shows the counts as a response and as a metric."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import Literal

from prometheus_client.core import GaugeMetricFamily, Metric

from quorate.cluster.state_machine.read_only.symptoms import (
    DEAD_LETTERS,
    FAILED_CHILDREN,
    Symptoms,
)
from quorate.cluster.state_machine.records.durations import OTHER
from quorate.cluster.state_machine.statistics.lapses import EXPIRED, MISSED, SKIPPED, Group
from quorate.protocol import types

RECENT_MS = 540_000  # With the minute that has begun, these are up to ten minutes.
GROUPS_MAX = 10  # Of one kind in a response.
TYPES_MAX = 100  # Of one kind in the metric.
# Expired tasks and skipped or missed runs may be intended, and many teams keep their dead letters.
LEVELS: Mapping[types.SymptomKind, Literal["notice", "warning"]] = {
    FAILED_CHILDREN: "warning",
    DEAD_LETTERS: "notice",
    EXPIRED: "notice",
    SKIPPED: "notice",
    MISSED: "notice",
}


def summarize(found: Symptoms) -> types.Symptoms:
    """The kinds that occur, each with its largest groups."""
    symptoms: list[types.Symptom] = []
    for kind, level in LEVELS.items():
        if groups := _largest_first(found, kind):
            named = [_serialize_group(group, count) for group, count in groups if group.queue]
            largest = named[:GROUPS_MAX]
            total = sum(count for _, count in groups)
            symptoms.append({"kind": kind, "level": level, "count": total, "groups": largest})
    return {"symptoms": symptoms, "unchecked": [kind for kind in LEVELS if kind in found.unchecked]}


def metric(found: Symptoms) -> Metric:
    """The counts by kind and type. An unchecked kind has no series, because a 0 would mislead."""
    family = GaugeMetricFamily(
        "quorate_symptoms",
        "Work that was not done: the failed_children and dead_letters that remain, and the "
        "expired_tasks, skipped_occurrences and missed_occurrences of the last hour.",
        labels=["kind", "type"],
    )
    for kind in LEVELS:
        if kind in found.unchecked:
            continue
        counts = Counter({OTHER: 0})
        for group, count in _largest_first(found, kind):
            has_space = group.type in counts or len(counts) <= TYPES_MAX
            counts[group.type if group.type and has_space else OTHER] += count
        for type_, count in counts.items():
            family.add_metric([kind, type_], count)
    return family


def recent_metric(dead_letters: Counter[str]) -> Metric:
    """A gauge, because `increase` misses the first value of a counter for a new type."""
    family = GaugeMetricFamily(
        "quorate_recent_dead_letters",
        "Tasks that have become dead letters in the last ten minutes.",
        labels=["type"],
    )
    counts = Counter({OTHER: 0})
    for type_, count in dead_letters.most_common():
        counts[type_ if type_ and len(counts) <= TYPES_MAX else OTHER] += count
    for type_, count in counts.items():
        family.add_metric([type_], count)
    return family


def paused_metric(paused: Counter[tuple[str, str]]) -> Metric:
    """The paused tasks by queue and type."""
    family = GaugeMetricFamily(
        "quorate_paused_tasks",
        "Workflows that have a paused step, and paused children. They wait for a resume.",
        labels=["queue", "type"],
    )
    counts = Counter(dict(paused.most_common(TYPES_MAX)))
    counts[OTHER, OTHER] += paused.total() - counts.total()
    for labels, count in counts.items():
        family.add_metric(labels, count)
    return family


def _largest_first(found: Symptoms, kind: str) -> list[tuple[Group, int]]:
    groups = [(group, count) for group, count in found.counts.items() if group.kind == kind]
    return sorted(groups, key=lambda pair: (-pair[1], pair[0]))


def _serialize_group(group: Group, count: int) -> types.SymptomGroup:
    schedule = group.schedule or None
    return {"queue": group.queue, "type": group.type, "schedule": schedule, "count": count}

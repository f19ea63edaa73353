"""Summarizes the rounds of a comparison: computes medians, checks targets, formats tables."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from statistics import median
from typing import Any, NamedTuple

# The results of each round, keyed by system and then by workload.
Rounds = dict[str, dict[str, list[dict[str, float]]]]
Medians = dict[str, dict[str, dict[str, float]]]

SYSTEMS = {
    "quorate": "Quorate",
    "rabbitmq": "RabbitMQ",
    "nats": "NATS",
    "released": "released Quorate",
}
# The column title and the number format for each result of a workload.
COLUMNS = {
    ("single", "value"): ("one at a time /s", ",.0f"),
    ("callers", "value"): ("64 callers /s", ",.0f"),
    ("batches", "value"): ("batches of 500 /s", ",.0f"),
    ("drain", "value"): ("drain /s", ",.0f"),
    ("drain_default", "value"): ("drain with default slots /s", ",.0f"),
    ("start", "value"): ("start p50 ms", ".1f"),
    ("callers", "cpu_ms"): ("CPU ms per task, 64 callers", ".2f"),
    ("drain", "cpu_ms"): ("CPU ms per task, drain", ".2f"),
    ("memory", "value"): ("bytes per waiting task", ",.0f"),
}
PROCESSES = ("client", "node1", "node2", "node3", "workers")


class Target(NamedTuple):
    """A target for one of Quorate's results.

    If *other* is set, the target applies to the ratio of Quorate's result to that system's result.
    """

    workload: str
    other: str | None
    sign: str
    bar: float
    figure: str = "value"


TARGETS = (
    Target("single", "rabbitmq", "≥", 1.2),
    Target("callers", "rabbitmq", "≥", 4),
    Target("callers", "nats", "≥", 0.8),
    Target("batches", "nats", "≥", 2),
    Target("drain", "rabbitmq", "≥", 3),
    Target("drain", "nats", "≥", 0.8),
    Target("drain_default", "rabbitmq", "≥", 3),
    Target("drain_default", "nats", "≥", 0.8),
    Target("start", "rabbitmq", "≤", 1),
    Target("callers", "released", "≤", 0.5, "cpu_ms"),
    Target("drain", "released", "≤", 0.5, "cpu_ms"),
    Target("memory", None, "≤", 500),
)


def summarize(rounds: Rounds) -> dict[str, Any]:
    """Return the medians, the targets that could be checked, and the results of each round."""
    medians = {
        system: {
            workload: {figure: median(run[figure] for run in runs) for figure in runs[0]}
            for workload, runs in workloads.items()
        }
        for system, workloads in rounds.items()
    }
    return {"medians": medians, "targets": list(_check_targets(medians)), "rounds": rounds}


def markdown(summary: dict[str, Any]) -> str:
    """Three tables: the results, the targets, and the processor time of each process."""
    medians: Medians = summary["medians"]
    results = [[SYSTEMS[system], *_cells(workloads)] for system, workloads in medians.items()]
    targets = [
        [
            target["name"],
            f"{target['value']:.2f}",
            f"{target['sign']} {target['bar']}",
            "yes" if target["met"] else "no",
        ]
        for target in summary["targets"]
    ]
    keys = ["cpu_ms", *(f"cpu_ms_{process}" for process in PROCESSES)]
    times = [
        [f"{SYSTEMS[system]}, {workload}", *(f"{figures[key]:.3f}" for key in keys)]
        for system, workloads in medians.items()
        for workload, figures in workloads.items()
        if "cpu_ms" in figures
    ]
    tables = (
        (["", *(title for title, _ in COLUMNS.values())], results),
        (["Quorate", "measured", "target", "met"], targets),
        (["CPU ms per task", "total", *PROCESSES], times),
    )
    return "\n\n".join(_table(titles, rows) for titles, rows in tables if rows)


def _check_targets(medians: Medians) -> Iterator[dict[str, Any]]:
    for workload, other, sign, bar, figure in TARGETS:
        name, _ = COLUMNS[workload, figure]
        try:
            value = medians["quorate"][workload][figure]
            if other is not None:
                # RabbitMQ and NATS have no setting for worker slots, so Quorate's result for the
                # workload `drain_default` is compared with their result for `drain`.
                value /= medians[other][workload.removesuffix("_default")][figure]
                name += f", ratio to {SYSTEMS[other]}"
        except KeyError:
            continue
        is_met = value >= bar if sign == "≥" else value <= bar
        yield {"name": name, "value": value, "sign": sign, "bar": bar, "met": is_met}


def _cells(workloads: dict[str, dict[str, float]]) -> Iterator[str]:
    for (workload, figure), (_, form) in COLUMNS.items():
        yield format(workloads[workload][figure], form) if workload in workloads else "-"


def _table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in (titles, ["---"] * len(titles), *rows))

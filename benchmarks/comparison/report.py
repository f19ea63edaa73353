"""Summarizes the rounds of a comparison: computes medians, checks targets, formats tables."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from statistics import median
from typing import Any, NamedTuple

# The results of each round, keyed by system and then by workload.
Rounds = dict[str, dict[str, list[dict[str, float]]]]
Medians = dict[str, dict[str, dict[str, float]]]

# What a system does for a task that it has acknowledged.
PROMISES = ("copies", "syncs to disk", "stores results")
SYSTEMS = {
    "quorate": ("3", "each write", "yes"),
    "rabbitmq": ("3", "each write", "no"),
    "nats": ("3", "every 2 minutes", "no"),
    "celery": ("1", "every second", "yes"),
    "dramatiq": ("1", "every second", "yes"),
    "procrastinate": ("1", "each write", "no"),
}
# The title and the format of each workload in the README's table.
COLUMNS = {
    "real_single": ("1 KB: one caller", "{:,.0f}"),
    "real_callers": ("1 KB: 64 callers", "{:,.0f}"),
    "real_drain": ("1 KB: run by two workers", "{:,.0f}"),
    "callers": ("100 B: 64 callers", "{:,.0f}"),
    "drain": ("100 B: run by two workers", "{:,.0f}"),
    "start": ("100 B: delay to start", "{:.1f} ms"),
}
PROCESSES = ("client", "servers", "workers")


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
    Target("blocking", "rabbitmq", "≥", 1),
    Target("callers", "rabbitmq", "≥", 4),
    Target("callers", "nats", "≥", 0.8),
    Target("batches", "nats", "≥", 2),
    Target("drain", "rabbitmq", "≥", 3),
    Target("drain", "nats", "≥", 0.8),
    Target("drain_default", "rabbitmq", "≥", 3),
    Target("drain_default", "nats", "≥", 0.8),
    Target("start", "rabbitmq", "≤", 1),
    Target("start", "released", "≤", 1.1, "cpu_ms_servers"),
    *(Target(name, "released", "≥", 0.9) for name in ("single", "callers", "batches", "drain")),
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


def markdown(summary: dict[str, Any], titles: dict[str, str]) -> str:
    """Three tables: that of the README, the targets, and all figures with their ranges."""
    medians: Medians = summary["medians"]
    results = [
        [titles[system], *promises, *_cells(medians[system])]
        for system, promises in SYSTEMS.items()
        if system in medians
    ]
    targets = [
        [
            target["name"],
            f"{target['value']:.2f}",
            f"{target['sign']} {target['bar']}",
            "yes" if target["met"] else "no",
        ]
        for target in summary["targets"]
    ]
    details = [
        [titles[system], workload, *_details(runs, medians[system][workload])]
        for system, workloads in summary["rounds"].items()
        for workload, runs in workloads.items()
    ]
    times = [f"CPU ms a task: {process}" for process in PROCESSES]
    tables = (
        (["", *PROMISES, *(title for title, _ in COLUMNS.values())], results),
        (["Quorate", "measured", "target", "met"], targets),
        (["", "workload", "rounds", "median", "lowest", "highest", *times], details),
    )
    return "\n\n".join(_table(head, rows) for head, rows in tables if rows)


def _check_targets(medians: Medians) -> Iterator[dict[str, Any]]:
    for workload, other, sign, bar, figure in TARGETS:
        name = workload if figure == "value" else f"{workload}, {figure}"
        try:
            value = medians["quorate"][workload][figure]
            if other is not None:
                # RabbitMQ and NATS have no setting for worker slots, so Quorate's result for the
                # workload `drain_default` is compared with their result for `drain`.
                value /= medians[other][workload.removesuffix("_default")][figure]
                name += f", ratio to {other}"
        except KeyError:
            continue
        is_met = value >= bar if sign == "≥" else value <= bar
        yield {"name": name, "value": value, "sign": sign, "bar": bar, "met": is_met}


def _cells(workloads: dict[str, dict[str, float]]) -> Iterator[str]:
    for workload, (_, form) in COLUMNS.items():
        yield form.format(workloads[workload]["value"]) if workload in workloads else "-"


def _details(runs: list[dict[str, float]], medians: dict[str, float]) -> Iterator[str]:
    yield str(len(runs))
    for pick in (median, min, max):
        yield f"{pick(run['value'] for run in runs):,.1f}"
    for process in PROCESSES:
        yield f"{medians[f'cpu_ms_{process}']:.3f}" if "cpu_ms" in medians else "-"


def _table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in (titles, ["---"] * len(titles), *rows))

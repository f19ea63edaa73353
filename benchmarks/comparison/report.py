"""Summarizes the rounds of a comparison: computes medians, checks targets, formats tables."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from statistics import median
from typing import Any, NamedTuple

# The results of each round, keyed by system and then by workload.
Rounds = dict[str, dict[str, list[dict[str, float]]]]
Medians = dict[str, dict[str, dict[str, float]]]

# What a system does for a task that it has acknowledged.
PROMISES = ("stores a task", "stores results")
SYSTEMS = {
    "quorate": ("on 3 disks", "yes"),
    "rabbitmq": ("on 3 disks", "no"),
    "nats": ("on 3 nodes, synced every 2 minutes", "no"),
    "celery": ("on 1 node, synced every second", "yes"),
    "dramatiq": ("on 1 node, synced every second", "yes"),
    "procrastinate": ("on 1 disk", "no"),
    "tuned": ("on 3 disks", "yes"),
}
# The title of each workload in the table of docs/internals/performance.md.
COLUMNS = {
    "live": "one caller and workers",
    "live_processes": "8 processes and workers",
    "start": "ms until a task starts",
    "processes": "32 processes alone",
    "drain": "workers alone",
}
PROCESSES = {
    "client": "client",
    "leader": "leader",
    "others": "other servers",
    "workers": "workers",
    "all": "all",
}
# The last release, used in the same way as each form of this version.
RELEASED = {"quorate": "released", "tuned": "released-tuned"}


class Target(NamedTuple):
    """A target for a result of *system*.

    If *other* is set, the target applies to the ratio of that result to the other system's.
    """

    system: str
    workload: str
    other: str | None
    sign: str
    bar: float
    figure: str = "value"


DELAYS = ("start", "result")
RATES = (
    *("live", "live_follower", "live_processes", "single", "processes", "callers", "batches"),
    *("drain", "typed_single", "typed_processes", "typed_callers", "typed_drain"),
)
TARGETS = (
    Target("quorate", "live", "rabbitmq", "≥", 1),
    Target("quorate", "live", "rabbitmq", "≤", 1, "cpu_us_servers"),
    Target("quorate", "start", "rabbitmq", "≤", 1),
    Target("quorate", "start", "rabbitmq", "≤", 1.2, "p99"),
    Target("quorate", "drain", "rabbitmq", "≥", 1),
    Target("quorate", "single", "rabbitmq", "≥", 1),
    Target("quorate", "processes", "rabbitmq", "≥", 1.5),
    Target("quorate", "single", "floor", "≤", 3, "cpu_us_leader"),
    Target("quorate", "memory", None, "≤", 500),
    Target("tuned", "single", "rabbitmq", "≥", 1.2),
    Target("tuned", "processes", "quorate", "≥", 1),
    Target("tuned", "callers", "rabbitmq", "≥", 4),
    Target("tuned", "callers", "nats", "≥", 0.8),
    Target("tuned", "batches", "nats", "≥", 2),
    Target("tuned", "drain", "rabbitmq", "≥", 3),
    Target("tuned", "drain", "nats", "≥", 0.8),
    Target("tuned", "start", "rabbitmq", "≤", 1),
    *(Target(form, name, other, "≥", 0.9) for form, other in RELEASED.items() for name in RATES),
    *(Target(form, name, other, "≤", 1.1) for form, other in RELEASED.items() for name in DELAYS),
    *(Target(form, "start", other, "≤", 1.1, "cpu_us_servers") for form, other in RELEASED.items()),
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
    """Three tables: that of the manual, the targets, and all figures with their ranges."""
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
        [system, workload, *_details(runs, medians[system][workload])]
        for system, workloads in summary["rounds"].items()
        for workload, runs in workloads.items()
    ]
    times = [f"CPU µs a task: {process}" for process in PROCESSES.values()]
    tables = (
        (["", *PROMISES, *COLUMNS.values()], results),
        (["", "measured", "target", "met"], targets),
        (["", "workload", "rounds", "median", "lowest", "highest", *times], details),
    )
    return "\n\n".join(table(head, rows) for head, rows in tables if rows)


def _check_targets(medians: Medians) -> Iterator[dict[str, Any]]:
    for system, workload, other, sign, bar, figure in TARGETS:
        name = f"{system}: {workload}" + ("" if figure == "value" else f", {figure}")
        try:
            value = medians[system][workload][figure]
            if other is not None:
                value /= medians[other][workload][figure]
                name += f", ratio to {other}"
        except KeyError:
            continue
        is_met = value >= bar if sign == "≥" else value <= bar
        yield {"name": name, "value": value, "sign": sign, "bar": bar, "met": is_met}


def _cells(workloads: dict[str, dict[str, float]]) -> Iterator[str]:
    for workload in COLUMNS:
        if (figures := workloads.get(workload)) is None:
            yield "-"
        elif workload in DELAYS:
            yield f"{figures['value']:.1f} ({figures['p99']:.1f})"
        else:
            yield f"{figures['value']:,.0f}"


def _details(runs: list[dict[str, float]], medians: dict[str, float]) -> Iterator[str]:
    yield str(len(runs))
    for pick in (median, min, max):
        yield f"{pick(run['value'] for run in runs):,.1f}"
    for process in PROCESSES:
        yield f"{medians[f'cpu_us_{process}']:,.0f}" if "cpu_us_all" in medians else "-"


def table(titles: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in (titles, ["---"] * len(titles), *rows))

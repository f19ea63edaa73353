"""Measures HTTP, tokens, tracing, distant nodes, and tasks and workflows beside a release.

Two clusters run side by side, and get tasks in turns. README.md in this directory explains each key
of the output. The exit status is 0 if all targets are met, otherwise 1.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from statistics import median

import uvloop
from comparison.processes import clean_up_on_sigterm
from real_use_parts import distance
from real_use_parts.load import CALLERS
from real_use_parts.systems import NODES, Cost, System, system

from benchmarks.payloads import data_of
from benchmarks.results import Result, Results, rounded, say
from benchmarks.task_cluster.client import DATA, submit_http

CURRENT = Path(sys.prefix)

Costs = dict[str, Cost]
Pairs = list[tuple[Cost, Cost]]  # For each round: the baseline, and what is compared with it.


async def http(options: argparse.Namespace) -> Results:
    async def turn(each: System) -> Costs:
        post = partial(submit_http, [each.follower_url])
        many, few = options.tasks, options.tasks // 20
        return {
            "http_64_cpu": await each.cost(post(count=many, outstanding=CALLERS), many),
            "http_1_cpu": await each.cost(post(count=few, outstanding=1), few),
        }

    async with system(options.released) as released, system(CURRENT) as current:
        found = await _in_turns(released, current, turn, options.rounds)
    return {key: _cpu(pairs, 1.1 if key == "http_64_cpu" else None) for key, pairs in found.items()}


async def small(options: argparse.Namespace) -> Results:
    async def turn(each: System) -> Costs:
        ask, count = each.client.ask, options.tasks
        return {
            "small_callers": await each.cost(ask("callers", count=count, data=DATA), count),
            "small_batches": await each.cost(ask("batches", count=count, data=DATA), count),
            "small_drain": await each.cost(ask("drain"), 2 * count),
        }

    async with system(options.released) as released, system(CURRENT) as current:
        found = await _in_turns(released, current, turn, options.rounds)
    return {key: _rate(pairs, 0.9) for key, pairs in found.items()}


async def workflows(options: argparse.Namespace) -> Results:
    async def turn(each: System) -> Costs:
        count = CALLERS * -(-options.tasks // (4 * CALLERS))
        run = partial(each.client.ask, "workflows", count=count)
        return {
            "workflows": await each.cost(run(compensates=False), count),
            "sagas": await each.cost(run(compensates=True), count),
        }

    async with system(options.released) as released, system(CURRENT) as current:
        found = await _in_turns(released, current, turn, options.rounds)
    return {key: _rate(pairs, 0.85) for key, pairs in found.items()}


async def features(options: argparse.Namespace) -> Results:
    async def turn(each: System) -> Costs:
        ask, count, costs = each.client.ask, options.tasks, {}
        for size, data in (("100b", DATA), ("1kb", data_of(1_000))):
            submitting = ask("callers", count=count, data=data)
            costs[f"features_callers_{size}"] = await each.cost(submitting, count)
            costs[f"features_drain_{size}"] = await each.cost(ask("drain"), count)
        return costs

    async with system(CURRENT) as plain, system(CURRENT, has_features=True) as featured:
        found = await _in_turns(plain, featured, turn, options.rounds)
    return {key: _rate(pairs, 0.7) for key, pairs in found.items()}


async def trips(options: argparse.Namespace) -> Results:
    return await distance.measure(options.rounds)


async def _in_turns(
    baseline: System, other: System, turn: Callable[[System], Awaitable[Costs]], rounds: int
) -> dict[str, Pairs]:
    """A further first round warms the systems up."""
    _, *turns = [(await turn(baseline), await turn(other)) for _ in range(1 + rounds)]
    return {key: [(one[key], two[key]) for one, two in turns] for key in turns[0][0]}


def _cpu(pairs: Pairs, bar: float | None) -> Result:
    spent = [[sum(cost.cpu_us[name] for name in NODES) for cost in pair] for pair in pairs]
    ratios = [other / baseline for baseline, other in spent]
    return Result(value=median(ratios), bar=bar, details=_details(pairs, ratios))


def _rate(pairs: Pairs, bar: float) -> Result:
    ratios = [baseline.wall_us / other.wall_us for baseline, other in pairs]
    by_cpu = median(sum(one.cpu_us.values()) / sum(two.cpu_us.values()) for one, two in pairs)
    details = {"by_cpu": round(by_cpu, 3), **_details(pairs, ratios)}
    return Result(value=median(ratios), bar=bar, is_floor=True, details=details)


def _details(pairs: Pairs, ratios: list[float]) -> dict[str, object]:
    sides = list(zip(*pairs, strict=True))
    return {
        "rounds": rounded(ratios),
        "per_second": [round(1e6 / median(cost.wall_us for cost in side)) for side in sides],
        "cpu_us": {
            name: [round(median(cost.cpu_us[name] for cost in side)) for side in sides]
            for name in pairs[0][0].cpu_us
        },
    }


def main() -> int:
    """Measure, and print the results."""
    parts = {each.__name__: each for each in (http, small, features, trips, workflows)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--released", type=Path, metavar="VENV", help="an installed release")
    parser.add_argument("--only", nargs="+", choices=parts, default=list(parts)[:-1])
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    parser.add_argument("--tasks", type=int, default=9_600, help="in a turn; default: %(default)s")
    options = parser.parse_args()
    if options.released is None and {"http", "small", "workflows"}.intersection(options.only):
        parser.error("the parts http, small and workflows need --released")
    if options.tasks <= 0 or options.tasks % CALLERS:
        parser.error(f"--tasks must be a positive multiple of {CALLERS}, not {options.tasks}")
    clean_up_on_sigterm()
    shown = {}
    for name in options.only:
        for key, result in uvloop.run(parts[name](options)).items():
            shown[key] = result.report()
            say(f"{key}: {shown[key]}")
    print(json.dumps(shown))
    return 0 if all(result.get("met", True) for result in shown.values()) else 1


if __name__ == "__main__":
    sys.exit(main())

"""Times Celery's calls on many tasks, and a fork's first publish, on Quorate and on Redis."""

from __future__ import annotations

import argparse
import sys
from collections import defaultdict
from contextlib import ExitStack
from statistics import median

from celery_brokers import require_programs, run_app, start
from comparison.processes import clean_up_on_sigterm, in_new_directory
from results import say

SYSTEMS = ("quorate", "redis-sync")
# Quorate's time, divided by that of Redis.
TARGETS = {"first_publish_cpu": 2.0, "chord": 1.3, "completed_count": 2.0, "revoke": 2.0}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be positive")
    require_programs(parser, SYSTEMS)
    clean_up_on_sigterm()
    rounds: dict[str, list[dict[str, float]]] = defaultdict(list)
    with ExitStack() as stack:
        systems = {name: start(name, stack.enter_context(in_new_directory())) for name in SYSTEMS}
        for system in systems.values():
            run_app(system, "rate", 4, 200)  # Until all processes have connected.
        for name in SYSTEMS * options.rounds:
            rounds[name].append(run_app(systems[name], "calls"))
            say(f"{name}: {rounds[name][-1]}")
    sys.exit(0 if report(rounds) else 1)


def report(rounds: dict[str, list[dict[str, float]]]) -> bool:
    """Print the medians, and return whether all targets are met."""
    print("| call | Quorate ms | Redis ms | Quorate ÷ Redis |\n" + "|---" * 4 + "|")
    are_met = True
    for call in rounds["quorate"][0]:
        ours, theirs = (median(each[call] for each in rounds[name]) for name in SYSTEMS)
        is_met = call not in TARGETS or ours / theirs <= TARGETS[call]
        verdict = "" if is_met else f" (target: {TARGETS[call]})"
        print(f"| {call} | {ours:,.1f} | {theirs:,.1f} | {ours / theirs:.2f}{verdict} |")
        are_met &= is_met
    return are_met


if __name__ == "__main__":
    main()

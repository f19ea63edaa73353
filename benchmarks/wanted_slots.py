"""Measure the processor time that counting the wanted slots adds to a scrape or a list of queues.

    python benchmarks/wanted_slots.py
    python benchmarks/wanted_slots.py --tasks 100000

The program prints JSON to stdout. Its exit status is 0 if all targets are met, otherwise 1.
"""

from __future__ import annotations

import argparse
import gc
import json
import sys
import time
from collections.abc import Callable, Iterator
from statistics import median
from typing import Any

from benchmarks.results import Result
from quorate.base.values.new_task import NewTask
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import Command, RaiseVersion
from quorate.cluster.state_machine.flow_control.commands import SetLimit
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.read_only.wanted_slots import CountWantedSlots
from quorate.cluster.state_machine.records.settings import LimitSettings, Rate
from quorate.cluster.state_machine.scheduling.queries import ListQueues
from quorate.cluster.state_machine.tasks.commands import Submit

BATCH_TASKS = 500
HOSTS = 9_000  # Each has a limit, and a cluster has room for 10,000 limits.
PAUSE_MS_MAX = 50
Options = Callable[[int], dict[str, Any]]

# The options of the task with each number. All but the plain backlog have a tenth of the tasks.
BACKLOGS: dict[str, Options] = {
    "plain": lambda _: {},
    "keys": lambda n: {"key": str(n)},
    "tenants": lambda n: {"tenant": str(n), "limits": (("each", 1),)},
    "blocked_tenants": lambda n: {"tenant": str(n), "limits": (("each", 3),)},
    "hosts": lambda n: {"limits": (("all", 1), (f"host{n % HOSTS}", 1))},
    "queues": lambda n: {"queue": f"q{n % 1_000}", "tenant": str(n), "limits": (("each", 1),)},
}


def _commands(options: Options, count: int) -> Iterator[Command[Any]]:
    yield RaiseVersion(NEWEST_VERSION)
    yield SetLimit("each", LimitSettings(2, Rate(1, 1_000), per_tenant=True))
    yield SetLimit("all", LimitSettings(100))
    yield from (SetLimit(f"host{n}", LimitSettings(100)) for n in range(HOSTS))
    for first in range(0, count, BATCH_TASKS):
        numbers = range(first, first + BATCH_TASKS)
        yield Submit(tuple(NewTask.of(str(n), "t", b"1", "json", **options(n)) for n in numbers))


def measure(options: Options, count: int) -> Result:
    """Count the slots of all queues, while *count* tasks wait."""
    gc.collect()
    machine = StateMachine(lease_ms=15_000, heartbeat_ms=5_000)
    for index, command in enumerate(_commands(options, count), 1):
        machine.apply_entry([command], index=index, term=1, cluster_time_ms=0, wall_time_ms=0)
    queues = machine.answer(ListQueues(1_000)).queues
    query, times_ms = CountWantedSlots(tuple(queue.name for queue in queues)), []
    for _ in range(5):
        began = time.process_time()
        wanted = machine.answer(query)
        times_ms.append((time.process_time() - began) * 1_000)
    details = {"tasks": sum(each.length for each in queues), "wanted": sum(wanted.values())}
    return Result(value=median(times_ms), bar=PAUSE_MS_MAX, details=details)


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--tasks", type=int, default=1_000_000, help="default: %(default)s")
    tasks = parser.parse_args().tasks
    gc.disable()
    shown = {
        f"{name}_ms": measure(options, tasks if name == "plain" else tasks // 10).report()
        for name, options in BACKLOGS.items()
    }
    print(json.dumps(shown))
    return 0 if all(result["met"] for result in shown.values()) else 1


if __name__ == "__main__":
    sys.exit(main())

"""Measure the processor time for many types, a large argument, and a start with dead letters.

README.md in this directory explains the output, which is JSON.
"""

from __future__ import annotations

import argparse
import json
import signal
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import chdir, contextmanager
from functools import partial
from pathlib import Path
from statistics import median

from comparison import task_log, unusual_tasks
from comparison.processes import (
    HOST,
    Processes,
    clean_up_on_sigterm,
    cpu_seconds,
    in_new_directory,
    virtual_environment,
)
from comparison.servers import get, start_quorate, start_redis

from benchmarks.host import free_ports
from benchmarks.results import Result, rounded, say
from quorate import BlockingClient, Submission

OWN = Path(sys.executable)
TYPED_TASKS = 10_000
DEAD_LETTERS = 100_000  # In the middle round.
DEAD_LETTERS_A_ROUND = 7_000  # So that the kills are spread between two snapshots.
SUBMISSIONS = 5  # In each turn.
ROWS = [  # 900 KB.
    {
        "id": number,
        "name": f"customer {number}",
        "price": number * 1.5,
        "tags": ["new", "b2b"],
        "address": {"city": "Berlin", "zip": "10115"},
    }
    for number in range(10_300)
]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--released", type=virtual_environment, metavar="VENV")
    parser.add_argument("--rounds", type=int, default=10)
    parser.add_argument("--only", choices=["types", "argument", "start"])
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error(f"--rounds must be at least 1, not {options.rounds}")
    if options.only == "start" and not options.released:
        parser.error("--only start requires --released")
    parts = {"types": many_types, "argument": large_argument}
    if options.released:
        parts["start"] = partial(start_after_kill, released=options.released / "bin/python")
    clean_up_on_sigterm()
    results = {}
    for key in [options.only] if options.only else parts:
        with in_new_directory() as processes, chdir(processes.directory):
            results[f"{key}_cpu_ratio"] = parts[key](processes, options.rounds).report()
    print(json.dumps(results, indent=2))


def in_turns(ways: Mapping[str, Callable[[], float]], rounds: int, bar: float) -> Result:
    """The median of the first way's seconds, divided by those of the second in the same round."""
    seconds: dict[str, list[float]] = {name: [] for name in ways}
    for number in range(rounds):
        for name in sorted(ways, reverse=bool(number % 2)):
            seconds[name].append(ways[name]())
            say(f"{name}: {seconds[name][-1]:.3f} s")
    ratios = [first / second for first, second in zip(*seconds.values(), strict=True)]
    details = {name: rounded(values) for name, values in seconds.items()}
    return Result(value=median(ratios), bar=bar, details=details)


def many_types(processes: Processes, rounds: int) -> Result:
    nodes = start_quorate(processes, [OWN, "-m", "quorate"])
    url = ",".join(f"http://{HOST}:{node.port}" for node in nodes)

    def drain(types: int) -> float:
        names = [handler.name for handler in unusual_tasks.NOTES[:types]]
        submit(url, [Submission(names[n % types], n) for n in range(TYPED_TASKS)])
        with working(processes, OWN, url) as worker:
            pids = [worker, *(node.pid for node in nodes)]
            processes.wait_for("the first task", task_log.count)
            before = sum(map(cpu_seconds, pids))
            processes.wait_for("the backlog", lambda: task_log.count() >= TYPED_TASKS)
            return sum(map(cpu_seconds, pids)) - before

    ways = {"many": partial(drain, unusual_tasks.TYPES), "one": partial(drain, 1)}
    return in_turns(ways, rounds, bar=2)


def large_argument(processes: Processes, rounds: int) -> Result:
    import dramatiq  # noqa: PLC0415 - Only this part needs it.
    from dramatiq.brokers.redis import RedisBroker  # noqa: PLC0415

    leader, *_ = start_quorate(processes, [OWN, "-m", "quorate"])
    (redis,) = start_redis(processes, syncs=None)
    broker = RedisBroker(url=f"redis://{HOST}:{redis.port}")
    actor = dramatiq.actor(unusual_tasks.store.function, broker=broker)
    client = processes.enter_context(BlockingClient(f"http://{HOST}:{leader.port}"))

    def timed(send: Callable[[object], object]) -> float:
        send(ROWS)
        before = time.process_time()
        for _ in range(SUBMISSIONS):
            send(ROWS)
        return (time.process_time() - before) / SUBMISSIONS

    sends = {"quorate": partial(client.submit, unusual_tasks.store), "dramatiq": actor.send}
    return in_turns({name: partial(timed, send) for name, send in sends.items()}, rounds, bar=1.5)


def start_after_kill(processes: Processes, rounds: int, *, released: Path) -> Result:
    first = max(0, DEAD_LETTERS - DEAD_LETTERS_A_ROUND * (rounds + 1) // 2)
    ways = {}
    for name, python in {"current": OWN, "released": released}.items():
        node = LoneNode(processes, name, python)
        node.fail_tasks(first)
        ways[name] = node.restart_after_failures
    return in_turns(ways, rounds, bar=0.25)


class LoneNode:
    """A cluster of one node, with the version of this *python*."""

    def __init__(self, processes: Processes, name: str, python: Path) -> None:
        self._processes, self._name, self._python = processes, name, python
        self._port, self._raft_port = free_ports(2)
        self._start()

    def fail_tasks(self, count: int) -> None:
        url = f"http://{HOST}:{self._port}"
        with working(self._group, self._python, url):
            for done in range(0, count, DEAD_LETTERS_A_ROUND):
                until = min(count, done + DEAD_LETTERS_A_ROUND)
                submit(url, [Submission("fail", n, max_attempts=1) for n in range(done, until)])
                self._group.wait_for("failures", lambda until=until: task_log.count() >= until)

    def restart_after_failures(self) -> float:
        """Kill the node as soon as more tasks have failed. Returns the seconds of its start."""
        self.fail_tasks(DEAD_LETTERS_A_ROUND)
        self._group.close()
        return self._start()

    def _start(self) -> float:
        places = "--cluster", f"a={HOST}:{self._raft_port}", "--http", f"{HOST}:{self._port}"
        command = [self._python, "-m", "quorate", "node", "--id", "a", "--data", self._name]
        self._group = self._processes.enter_context(Processes(self._processes.directory))
        pid = self._group.start(self._name, [*command, *places])
        self._group.wait_for("the node", partial(get, self._port, "/readyz"))
        self._group.wait_for("a read", partial(get, self._port, "/queues"))
        return cpu_seconds(pid)


def submit(url: str, submissions: list[Submission[object]]) -> None:
    with BlockingClient(url) as client:
        for start in range(0, len(submissions), 1_000):
            client.submit_many(submissions[start : start + 1_000])


@contextmanager
def working(processes: Processes, python: Path, url: str) -> Iterator[int]:
    """Run a worker with default settings, and yield its process id."""
    task_log.clear()
    command = [python, "-m", "quorate", "worker", unusual_tasks.__name__, "--url", url]
    with Processes(processes.directory) as group:
        yield group.start("worker", [*command, "--queues", "default"], stop_with=signal.SIGTERM)


if __name__ == "__main__":
    main()

"""Measure the list of problems on one node that has many waiting tasks, queues and tenants.

    python -m benchmarks.problems
    python -m benchmarks.problems --tasks 100000 --retrying 10000

No queue has a worker, so each has a problem. The tasks that retry all have another error text. The
program prints JSON, and its exit status is 0 if all targets are met.
"""

from __future__ import annotations

import argparse
import gc
import multiprocessing
import sys
from pathlib import Path
from typing import Any

import uvloop

from benchmarks.backlog import printed
from benchmarks.hard_requests import run_node
from benchmarks.host import scratch_directory
from benchmarks.incident import Measures
from benchmarks.results import Result, Results
from quorate.base.values.new_task import NewTask
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.client.client import Client
from quorate.cluster.raft.membership import Configuration, Stage
from quorate.cluster.snapshots.file import SnapshotPoint
from quorate.cluster.snapshots.restore import Backup, restore
from quorate.cluster.state_machine.commands import Command, RaiseVersion
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.scheduling.commands import Offer, Register
from quorate.cluster.state_machine.scheduling.queries import WorkerLeases
from quorate.cluster.state_machine.tasks.commands import Fail, Submit
from quorate.protocol.wire.ids import new_id, wall_ms

QUEUES, TENANTS, BATCH_TASKS = 1_000, 10_000, 500


def write(data: Path, tasks: int, retrying: int) -> None:
    """Write the node's directory."""
    gc.disable()
    machine, now_ms = StateMachine(lease_ms=15_000, heartbeat_ms=5_000), wall_ms()

    def apply(*commands: Command[Any]) -> None:
        index = machine.applied_index + 1
        machine.apply_entry(commands, index=index, term=1, cluster_time_ms=0, wall_time_ms=now_ms)

    def new(number: int, queue: str) -> NewTask:
        tenant = f"tenant{number % TENANTS}"
        return NewTask.of(new_id(), "t", b"1", "application/json", queue=queue, tenant=tenant)

    apply(RaiseVersion(NEWEST_VERSION))
    apply(Register("w", "w", ("bank",), (), (), BATCH_TASKS, "node1"))
    apply(Offer("w", 1, BATCH_TASKS, is_standing=True))
    for first in range(0, retrying, BATCH_TASKS):
        apply(Submit(tuple(new(n, "bank") for n in range(first, first + BATCH_TASKS))))
        while leases := machine.answer(WorkerLeases("w")):
            error = "HTTPError: 503 Service Unavailable for order {}".format
            apply(
                *(
                    Fail(e.task_id, e.token, error(e.token), retry_after_ms=3_600_000)
                    for e in leases
                )
            )
    for first in range(0, tasks, BATCH_TASKS):
        apply(Submit(tuple(new(n, f"q{n % QUEUES}") for n in range(first, first + BATCH_TASKS))))
    machine.state.bodies.is_offline = True
    place = SnapshotPoint(machine.applied_index, 1, Configuration(Stage.UNFORMED, "", ()))
    restore(Backup(machine, place), data, cluster_id=new_id(), wall_ms=wall_ms())


async def measure(tasks: int, retrying: int) -> Results:
    """Start a node with these tasks, and ask it five times."""
    processes = multiprocessing.get_context("spawn")
    async with scratch_directory() as scratch:
        writer = processes.Process(target=write, args=(scratch / "node1", tasks, retrying))
        writer.start()
        writer.join()
        pipe, theirs = processes.Pipe()
        node = processes.Process(target=run_node, args=(theirs, str(scratch / "node1")))
        node.start()
        theirs.close()
        try:
            async with Client(pipe.recv(), patience_seconds=300) as client:
                return await _ask(client, Measures(client, pipe, node.pid or 0))
        finally:
            node.kill()
            node.join()


async def _ask(client: Client, measures: Measures) -> Results:
    async def problems() -> int:
        found = await client.problems()
        return len(found["problems"]) + sum(each["count"] for each in found["omitted"])

    async def waiting(queue: str | None) -> int:
        return (await client.waiting_tasks(queue=queue))["count"]

    await client.queue("q0")
    for number in range(5):
        await measures.time(f"problems_{number}_s", 0.3, problems())
    await measures.time("waiting_in_a_queue_s", 0.3, waiting("q0"))
    await measures.time("waiting_in_all_queues_s", None, waiting(None))
    longest = max(each.details["longest_step_ms"] for each in measures.results.values())
    return {**measures.results, "longest_step_ms": Result(value=longest, bar=50)}


def main() -> int:
    """Measure, and print the results."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--tasks", type=int, default=1_000_000, help="default: %(default)s")
    parser.add_argument("--retrying", type=int, default=1_000, help="default: %(default)s")
    return printed(uvloop.run(measure(**vars(parser.parse_args()))))


if __name__ == "__main__":
    sys.exit(main())

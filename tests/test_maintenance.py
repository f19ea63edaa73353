"""With a planted bug, an operator gets a restored node back to service, and loses only the culprit.

Each state is an hour old, so whatever it has scheduled is due when the node starts.
"""

from collections.abc import Awaitable, Callable
from contextlib import ExitStack, asynccontextmanager
from typing import Any, NamedTuple

import pytest

from quorate.base.values.new_task import NewTask, Notify
from quorate.chaos.simulation.bugs.patching import replace
from quorate.client.client import Client
from quorate.cluster.raft.membership import Configuration, Stage
from quorate.cluster.replica import Replica
from quorate.cluster.settings import ReplicaSettings
from quorate.cluster.snapshots.file import SnapshotPoint
from quorate.cluster.snapshots.restore import Backup, restore
from quorate.cluster.state_machine import new_cluster
from quorate.cluster.state_machine.archiving import removals
from quorate.cluster.state_machine.commands import Tick
from quorate.cluster.state_machine.schedules import due_occurrences
from quorate.cluster.state_machine.schedules.commands import Plan, PlanSchedules, PutSchedule
from quorate.cluster.state_machine.schedules.queries import ListUnplanned
from quorate.cluster.state_machine.scheduling import workers
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.submitting import adding
from quorate.cluster.state_machine.tasks import timeouts, transitions
from quorate.cluster.state_machine.tasks.commands import Cancel
from quorate.protocol.wire.ids import new_id, wall_ms
from tests.cluster.state_machine.archive.archiving import TINY, Archiving
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.forms import sources_only
from tests.cluster.state_machine.schedules.schedules import definition
from tests.gateway.conftest import serve_replica
from tests.ports import next_port
from tests.waiting import wait_until

pytestmark = sources_only

CULPRIT, WAITING, DELAYED, ENDED = (new_id() for _ in range(4))
HOUR_MS = 3_600_000
LEASE_MS = 300


class PlantedError(Exception):
    pass


class Bug(NamedTuple):
    """A function that raises for the culprit, how the culprit comes about, and the remedy."""

    owner: Any
    function: str
    cause: Callable[[Archiving], object]
    remedy: Callable[[Client], Awaitable[object]]


def ended(driver, *ids, **fields):
    for task_id in ids:
        driver.submit(task_id, **fields)
        driver.do(Cancel(task_id))


def archived(driver):
    ended(driver, CULPRIT, new_id(), type="culprit", retention_ms=60_000)
    driver.after(TINY.after_ms + 1_000)
    assert driver.is_archived(CULPRIT)


def running(driver, **fields):
    driver.submit(CULPRIT, queue="other", **fields)
    driver.worker(queues=("other",))


def scheduled(driver):
    driver.do(PutSchedule("culprit", definition("culprit")))
    (each,) = driver.machine.answer(ListUnplanned(1))
    driver.do(
        PlanSchedules((Plan("default", *each[:3], (driver.wall_ms + 60_000,), is_last_known=True),))
    )


def notifying(driver):
    notify = Notify("culprit", ("expired",))
    driver.submit(new_id(), ttl_ms=60_000, notify=notify)


def delete(client):
    return client.delete_task(CULPRIT)


async def cancel_and_delete(client):
    await client.cancel(CULPRIT, force=True)
    await client.delete_task(CULPRIT)


async def delete_by_filter(client):
    operation = await client.delete_tasks(type="culprit")

    async def is_finished():
        return (await client.operation(operation))["finished"]

    await wait_until(is_finished, what="the deletion")


BUGS = {
    "submission": Bug(adding, "_new_task", notifying, lambda it: it.refuse_type("culprit")),
    "delay": Bug(transitions, "make_ready", lambda it: it.submit(CULPRIT, delay_ms=60_000), delete),
    "retention": Bug(
        transitions, "remove", lambda it: ended(it, CULPRIT, retention_ms=500), delete
    ),
    "timeout": Bug(
        timeouts, "make_overdue", lambda it: running(it, timeout_ms=50), cancel_and_delete
    ),
    "lease": Bug(workers, "lose_delivery", running, cancel_and_delete),
    "archive": Bug(removals, "_emit_removed", archived, delete),
    "archive-by-filter": Bug(removals, "_emit_removed", archived, delete_by_filter),
    "schedule": Bug(due_occurrences, "submit", scheduled, lambda it: it.delete_schedule("culprit")),
}


def raising_for_the_culprit(original):
    def call(state, subject, *given, **named):
        spec = getattr(subject, "spec", None) if isinstance(subject, NewTask) else None
        names = [getattr(subject, "id", None), getattr(subject, "name", None), spec and spec.type]
        if {subject if isinstance(subject, str) else None, *names} & {CULPRIT, "culprit"}:
            raise PlantedError
        return original(state, subject, *given, **named)

    return call


@asynccontextmanager
async def restored(machine, data):
    place = SnapshotPoint(machine.applied_index, 1, Configuration(Stage.UNFORMED, "old", ()))
    restore(Backup(machine, place), data, cluster_id="new", wall_ms=wall_ms())
    settings = ReplicaSettings(
        node_id="n1",
        members={"n1": f"127.0.0.1:{next_port()}"},
        data=data,
        http="127.0.0.1:5000",
        lease_seconds=LEASE_MS / 1000,
        archive=TINY._replace(after_ms=HOUR_MS),
    )
    replica = await Replica.start(settings)
    runner = await serve_replica(replica)
    try:
        async with Client(f"http://127.0.0.1:{runner.addresses[0][1]}") as client:
            yield replica, client
    finally:
        await runner.cleanup()
        await replica.stop()


@pytest.mark.slow
@pytest.mark.parametrize("bug", BUGS.values(), ids=BUGS)
async def test_the_operator_removes_the_cause_and_the_node_serves_all_other_tasks(bug, tmp_path):
    driver = Archiving()
    driver.machine.state.lease_ms = LEASE_MS
    driver.wall_ms = wall_ms() - HOUR_MS
    driver.do(BeginTerm("old"))
    driver.submit(WAITING)
    driver.submit(DELAYED, delay_ms=60_000)
    ended(driver, ENDED)
    bug.cause(driver)
    backup = copy_of(driver.machine)
    with ExitStack() as stack:
        replace(stack, bug.owner, bug.function, raising_for_the_culprit)
        with pytest.raises(PlantedError):
            driver.after(HOUR_MS)

        new_cluster.hold(backup, "restored", date_ms=wall_ms())
        async with restored(backup, tmp_path / "data") as (replica, client):
            assert (await client.task(DELAYED))["status"] == "scheduled"
            await bug.remedy(client)
            await client.end_maintenance()

            async def has_run_all_timers():
                await replica.propose(Tick())
                is_old = any(each["status"] != "lost" for each in await client.workers())
                return not (is_old or removals.is_due(replica.machine.state))

            await wait_until(has_run_all_timers, what="the timers")
            new = await client.submit("t")
            statuses = {task["id"]: task["status"] async for task in client.tasks()}

    expected = {WAITING: "pending", DELAYED: "pending", ENDED: "cancelled", new.id: "pending"}
    assert statuses.items() >= expected.items()
    assert CULPRIT not in statuses

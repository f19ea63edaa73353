"""A worker is killed while it runs tasks: another worker completes them."""

from __future__ import annotations

from functools import partial

from quorate.chaos.checkers.events import is_task_event
from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.cluster import within
from quorate.chaos.lab.history import Type
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import Setting

TASKS = 20
TASK_SECONDS = 0.5
PATIENCE_SECONDS = 20.0  # More than twice the time for the lease to expire and the tasks to run.


async def method(lab: Lab) -> None:
    process, node = Process("learner"), lab.target.nodes[0]
    victim = lab.target.workers[0]
    rows = [await lab.submit(process, node, type="sleep", data=TASK_SECONDS) for _ in range(TASKS)]
    lab.say(f"{TASKS} tasks of {TASK_SECONDS:g} s each were submitted")
    await lab.seen(lambda event: event.kind == "leased")
    async with lab.traffic(clients=2), lab.killed(victim):
        ids = {row.args["id"] for row in rows if row.type is Type.OK}
        async with within(PATIENCE_SECONDS, "every task is completed"):
            await lab.seen(lambda event: event.kind == "worker_lost")
            lab.say(f"the cluster declares {victim} lost, and returns its tasks to the queue")
            for task_id in ids:
                await lab.seen(partial(is_task_event, "completed", task_id))
        lab.expect("every task was completed", f"{len(ids)} of {TASKS}", is_met=len(ids) == TASKS)
        released = sum(event.kind == "released" and event.task_id in ids for event in lab.events)
        lab.expect(
            "the dead worker's tasks were released when its lease expired",
            f"{released} tasks",
            is_met=released > 0,
        )


SHEET = Sheet(
    name="kill-a-worker",
    question="A worker is killed while it runs tasks. What happens to the tasks?",
    prediction="How many of the twenty tasks are lost? How many run twice, and after how long?",
    explanation=(
        "A worker holds its tasks under leases, which its heartbeats renew. A dead worker sends no"
        " heartbeats, so its session expires and its tasks are released. The other worker then"
        " runs them again, side by side."
        " The interrupted run is counted in the task's deliveries, but does not use up one of its"
        " attempts."
    ),
    method=method,
    broken=Setting(workers=1),
    why_broken="There is no other worker: the tasks wait until one is started.",
    reason="the other worker ran the dead worker's tasks after their leases had expired",
    reason_broken="no other worker could run the dead worker's tasks, so they waited",
)

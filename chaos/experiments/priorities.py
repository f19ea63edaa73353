"""Tasks of all priorities wait for one worker: which runs first?"""

from __future__ import annotations

from functools import partial
from itertools import groupby, pairwise

from quorate.chaos.checkers.events import is_task_event
from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.cluster import within
from quorate.chaos.lab.history import Type
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import Setting

TASKS_PER_PRIORITY = 12
PRIORITIES = {"low": 1, "normal": 4, "high": 7, "critical": 9}
BUSY_SECONDS = 120.0  # A task of this length keeps the only worker busy until it is cancelled.
PATIENCE_SECONDS = 60.0


async def method(lab: Lab) -> None:
    process, node = Process("learner"), lab.target.nodes[0]
    busy = await lab.submit(process, node, type="sleep", data=BUSY_SECONDS, priority=9)
    async with within(PATIENCE_SECONDS, "the worker is busy"):
        await lab.seen(partial(is_task_event, "leased", busy.args["id"]))
    lab.say("steady state: a long task keeps the only worker busy, so new tasks wait")
    # In each round, submit the lowest priority first, so that the order of arrival differs from the
    # order of priority.
    priority_of: dict[str, int] = {}
    for _ in range(TASKS_PER_PRIORITY):
        for priority in PRIORITIES.values():
            row = await lab.submit(process, node, priority=priority)
            if row.type is Type.OK:
                priority_of[row.args["id"]] = priority
    lab.say(f"{len(priority_of)} tasks of {len(PRIORITIES)} priorities wait")
    await lab.client.ask(process, "cancel", {"id": busy.args["id"]}, node=node)
    lab.say("the long task is cancelled, which frees the worker")
    async with within(PATIENCE_SECONDS, "every task is leased"):
        await lab.seen(lambda _event: len(_lease_order(lab, priority_of)) == len(priority_of))
    order = _lease_order(lab, priority_of)
    summary = _format_runs([priority_of[task_id] for task_id in order])
    lab.say(f"priorities in the order of the leases: {summary}")
    lab.expect(
        "tasks with a higher priority are leased first, no matter when they arrived",
        summary,
        is_met=all(priority_of[one] >= priority_of[next_] for one, next_ in pairwise(order)),
    )
    arrived = list(priority_of)
    lab.expect(
        "tasks of equal priority are leased first in, first out",
        f"{len(order)} leases",
        is_met=all(
            arrived.index(one) < arrived.index(next_)
            for one, next_ in pairwise(order)
            if priority_of[one] == priority_of[next_]
        ),
    )


def _lease_order(lab: Lab, ids: dict[str, int]) -> list[str]:
    """Return the tasks of *ids* in the order of their first leases."""
    leased = [event.task_id for event in lab.events if event.kind == "leased"]
    return list(dict.fromkeys(id_ for id_ in leased if id_ is not None and id_ in ids))


def _format_runs(priorities: list[int]) -> str:
    """Summarise consecutive equal priorities, for example as `12 critical, 12 high`."""
    names = {level: name for name, level in PRIORITIES.items()}
    runs = [f"{len(list(run))} {names[level]}" for level, run in groupby(priorities)]
    return ", ".join(runs[:8]) + (", …" if len(runs) > 8 else "")


SHEET = Sheet(
    name="priorities",
    question=(
        "Forty-eight tasks of four priorities wait for one worker. In which order do they run?"
    ),
    prediction=(
        "The first tasks to arrive have a low priority. When do they run? Could they wait forever?"
    ),
    explanation=(
        "Waiting tasks are ordered by one number: the time at which a task began to wait, minus"
        " five minutes for each priority level. So an urgent task overtakes less urgent ones that"
        " arrived in the last few minutes, and tasks of equal priority keep their order. A task of"
        " low priority that has waited long enough is no longer overtaken."
    ),
    method=method,
    setting=Setting(workers=1, slots=1),
    broken=Setting(workers=1, slots=1, bug="priorities-ignored"),
    why_broken=(
        "With this bug, priorities are stored but ignored, so tasks run in order of arrival."
    ),
    reason="the most urgent tasks ran first",
    reason_broken="priorities were ignored, and the tasks ran in the order of arrival",
)

"""Three workers join two busy ones: the waiting tasks are done sooner."""

from __future__ import annotations

import asyncio
from collections import Counter

from quorate.base.values.events import Event
from quorate.chaos.experiments.sheet import Sheet
from quorate.chaos.lab.cluster import within
from quorate.chaos.lab.history import Row, Type
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.recording_client import Process
from quorate.chaos.lab.setting import Setting

TASKS = 100
AT_ONCE = 10
TASK_SECONDS = 0.5
WATCHED_SECONDS = 5.0
MORE_WORKERS = 3
SPEEDUP_MIN = 1.8  # The required speedup. Ideally, five workers are 2.5 times as fast as two.
PATIENCE_SECONDS = 60.0


async def method(lab: Lab) -> None:
    lab.say(
        f"steady state: {len(lab.target.workers)} workers, {lab.setting.slots} task(s) at once each"
    )
    ids = await _submit(lab, TASKS)
    lab.say(f"{len(ids)} tasks of {TASK_SECONDS:g} s each were submitted")
    before = await _measure_rate(lab, ids)
    lab.say(f"{before:.1f} tasks are completed per second; {MORE_WORKERS} more workers are started")
    done_before = len(_completed(lab, ids))
    newcomers = await lab.add_workers(MORE_WORKERS)
    # On a slow host, the first workers would otherwise leave no work for the new ones.
    if meanwhile := len(_completed(lab, ids)) - done_before:
        lab.say(f"{meanwhile} tasks were completed while the workers started; as many are added")
        ids |= await _submit(lab, meanwhile)
    is_work_left = len(_completed(lab, ids)) < len(ids)
    after = await _measure_rate(lab, ids)
    lab.expect(
        f"the completion rate is at least {SPEEDUP_MIN} times as high as before",
        f"{before:.1f}/s, then {after:.1f}/s" if is_work_left else "no task was left",
        is_met=after >= SPEEDUP_MIN * before,
    )
    async with within(PATIENCE_SECONDS, "every task is completed"):
        await lab.seen(lambda _event: len(_completed(lab, ids)) == len(ids))
    done = Counter(event.worker_id for event in _completed(lab, ids))
    by_worker = {name: done[lab.target.session_of(name)] for name in lab.target.workers}
    lab.expect(
        f"the new workers complete some of these {len(ids)} tasks",
        ", ".join(f"{name}: {count}" for name, count in by_worker.items()),
        is_met=all(by_worker[name] for name in newcomers) and sum(by_worker.values()) == len(ids),
    )


async def _submit(lab: Lab, count: int) -> set[str]:
    """Submit *count* tasks, and return the ids of those that were acknowledged."""
    process, node = Process("learner"), lab.target.nodes[0]
    rows: list[Row] = []
    while size := min(AT_ONCE, count - len(rows)):
        batch = (lab.submit(process, node, type="sleep", data=TASK_SECONDS) for _ in range(size))
        rows += await asyncio.gather(*batch)
    return {row.args["id"] for row in rows if row.type is Type.OK}


async def _measure_rate(lab: Lab, ids: set[str]) -> float:
    """Return the tasks completed per second, over `WATCHED_SECONDS` or until all are completed."""
    began, done = lab.now(), len(_completed(lab, ids))
    while lab.now() < began + WATCHED_SECONDS and len(_completed(lab, ids)) < len(ids):
        await lab.observer.next_poll()
    return (len(_completed(lab, ids)) - done) / (lab.now() - began)


def _completed(lab: Lab, ids: set[str]) -> list[Event]:
    return [event for event in lab.events if event.kind == "completed" and event.task_id in ids]


SHEET = Sheet(
    name="scale-up",
    question="Two workers have a hundred tasks to run. What changes when three more join?",
    prediction=(
        "How do the new workers learn about the waiting tasks? How much sooner is the work done?"
    ),
    explanation=(
        "A worker that joins reports how many free slots it has, and in the same step the cluster"
        " leases waiting tasks to it; no worker polls. Each further task goes to the least loaded"
        " worker. So throughput grows with the number of workers, as long as tasks wait and"
        " workers are the bottleneck."
    ),
    method=method,
    setting=Setting(workers=2, slots=1),
    broken=Setting(workers=2, slots=50),
    why_broken=(
        "Two workers with fifty slots each take all tasks at once: nothing waits, and the new"
        " workers have nothing to do. More workers help only if the workers are the bottleneck."
    ),
    reason="the new workers got waiting tasks as soon as they had joined",
    reason_broken="the work did not get faster, because the first two workers had taken all tasks",
)

"""The random workload's commands that pause functions and children, and resume them."""

from dataclasses import replace

from quorate.base.values.new_task import LEFT_OUT_BITS
from quorate.base.values.step_values import PAUSING_ATTEMPTS, SIXTH_REPLAY
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records import pauses
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail, Retry
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewAttempt, NewStep, Suspend
from tests.cluster.state_machine.workload_steps import RESULTS

UNSTATED = LEFT_OUT_BITS["max_attempts"]


def vary(rng, command):
    """*command* as a worker with version 6 of replays may send it."""
    if rng.random() < 0.3:
        return command
    if isinstance(command, Fail):
        return replace(command, is_mistake=not command.retry)
    if isinstance(command, Suspend):
        return replace(command, replay=SIXTH_REPLAY)
    if not isinstance(command, AddSteps):
        return command
    steps = tuple(_step(rng, step) for step in command.steps)
    return replace(
        command, steps=steps, tasks=tuple(map(_unstated, command.tasks)), replay=SIXTH_REPLAY
    )


def pausing(rng, machine, new_task):
    """A running child makes a mistake, or a task gets a child and fails a last attempt."""
    running = [task for task in machine.state.tables.listing if task.status == "processing"]
    children = [task for task in running if task.spec.plain.pauses]
    if children and rng.random() < 0.6:
        child = rng.choice(children)
        return [Fail(child.id, child.run.lease_token, "typo", retry=False, is_mistake=True)]
    able = [
        task
        for task in running
        if task.spec.plain.left_out & UNSTATED
        if task.spec.plain.replay >= SIXTH_REPLAY or not task.spec.has_steps
    ]
    if not able:
        return []
    task, name = rng.choice(able), f"step#{rng.randint(1, 12)}"
    lease, exception = (task.id, task.run.lease_token), rng.choice((None, *RESULTS))
    last = NewStep(name, error="typo", exception=exception, attempt=NewAttempt(PAUSING_ATTEMPTS))
    child = _unstated(new_task()._replace(id=f"pausing{machine.applied_index}", idempotency=None))
    steps = NewStep(child.id, task=0), last
    waits = Suspend(*lease, ((name, child.id),), replay=SIXTH_REPLAY)
    return [AddSteps(*lease, steps, (child,), replay=SIXTH_REPLAY), waits][: rng.choice((1, 2, 2))]


def resuming(rng, machine):
    """A person tries a pause again, settles it, fails it or cancels its task."""
    tasks = list(filter(pauses.has_pause, machine.state.tables.listing))
    if not tasks:
        return []
    task = rng.choice(tasks)
    pause = rng.choice(pauses.pauses_of(rng.choice(list(pauses.paused_tasks(task)))))
    named, results = Retry.resuming(pause.workflow_id, None), ((pause.step, rng.choice(RESULTS)),)
    wanted = rng.choice((TaskFilter(has_pause=True), TaskFilter(FAILED, takes_paused=True)))
    commands = (
        Retry.resuming(task.id, None, rng.choice((None, ("default",)))),
        replace(named, results=results, content_type="application/json"),
        replace(named, failed=(pause.step,)),
        ActOnTasks(f"unpause{machine.applied_index}", OperationKind.RESUME, wanted),
        Cancel(task.id),
    )
    return [rng.choice(commands)]


def _step(rng, step):
    attempt = step.attempt
    if attempt is not None and rng.random() < 0.7:
        attempt = attempt._replace(number=rng.choice((attempt.number, 100)), max_attempts=0)
    return step._replace(attempt=attempt, may_pause=rng.random() < 0.9)


def _unstated(new):
    return new._replace(spec=new.spec._replace(left_out=new.spec.left_out | UNSTATED))

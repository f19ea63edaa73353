"""The random workload's commands about steps. They need not be what a correct worker would send."""

from __future__ import annotations

from dataclasses import replace

from quorate.base.values import payloads
from quorate.base.values.new_task import NO_EXTRAS, Notify, Unique, UniqueAmong
from quorate.cluster.state_machine.messages.sending import Send
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.resubmitting import exporting
from quorate.cluster.state_machine.resubmitting.commands import Resubmit
from quorate.cluster.state_machine.resubmitting.keys import CopyKeys, SavedKey
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    Complete,
    DeleteTask,
    Fail,
    Retry,
    RunNow,
    Wake,
)
from quorate.cluster.state_machine.uploads.changes import AddChunk
from quorate.cluster.state_machine.workflows.commands import (
    AddSteps,
    NewAttempt,
    NewStep,
    Restart,
    Signal,
    Suspend,
)
from quorate.cluster.state_machine.workflows.queries import GetSteps
from tests.cluster.state_machine import workload_attempts

SIGNALS = ("go", "stop")
NOTIFY = (None, None, None, Notify("mail"), Notify("sum", ("failed", "expired"), "images"))
RESULTS = (b"1", b"1" * 300, b"1" * 2_000)  # Dependants share the larger ones.


def options(rng, machine):
    """The options of a new task that concern other tasks."""
    known = [task.id for task in _tasks(machine)[-8:]]
    count = rng.choice((0, 0, 0, 1, 3)) if known else 0
    return {
        "depends_on": tuple(rng.choices(known, k=count)),
        "runs_anyway": count > 0 and rng.random() < 0.5,
        "notify": rng.choice(NOTIFY),
    }


def draw(rng, machine, new_task):
    """A command of a worker or a client. *new_task* makes a random task."""
    if machine.version >= 6 and rng.random() < 0.15:
        return _message(rng, machine, new_task())
    tasks = _tasks(machine)
    running = [task for task in tasks if task.status == "processing"]
    share_of_limits = 0.03 if "model" in machine.state.flow.by_key else 0.3
    if machine.version >= 6 and rng.random() < share_of_limits:
        return workload_attempts.limit_change(rng)
    if running and rng.random() < 0.8:
        command = _of_worker(rng, machine, rng.choice(running), new_task)
        if machine.version < 5:
            return command
        command = workload_attempts.vary(rng, command, machine.answer(GetSteps(command.task_id)))
        if machine.version < 6:
            return command
        command = workload_attempts.vary_third(rng, _resuming(rng, machine, command, new_task))
        return _repeating_a_name(rng, command) if machine.version >= 10 else command
    return _of_user(rng, machine, tasks)


def _repeating_a_name(rng, command):
    """No correct worker names a step twice in a request, so few other tests do."""
    if not isinstance(command, AddSteps) or not command.steps or rng.random() < 0.6:
        return command
    name, steps = rng.choice(command.steps).name, [*command.steps]
    if rng.random() < 0.5:
        steps.insert(rng.randint(0, len(steps)), NewStep(name, cancel=True))
    renamed = [step._replace(name=name) if rng.random() < 0.5 else step for step in steps]
    return replace(command, steps=tuple(renamed))


def _of_user(rng, machine, tasks):
    if machine.version >= 9 and rng.random() < 0.15 and (resume := _resume(rng, machine, tasks)):
        return resume
    if machine.version >= 7 and rng.random() < 0.3 and (retry := _child_retry(rng, tasks)):
        return replace(retry, keeps_keys=machine.version >= 8 and rng.random() < 0.5)
    if machine.version >= 6 and rng.random() < 0.4 and (retry := _tree_retry(rng, tasks)):
        return retry
    task_id = rng.choice([task.id for task in tasks if task.run and task.run.steps] or ["task0"])
    if tasks and rng.random() < 0.2:
        task_id = rng.choice(tasks).id
    page = machine.answer(GetSteps(task_id))
    if page and page.status in {"failed", "cancelled", "expired"}:
        names = [step.name for step in page.steps if rng.random() < 0.3]
        discards = machine.version >= 5 and rng.random() < 0.5
        return Retry(task_id, from_step=rng.choice([None, *names]), discards_signals=discards)
    if machine.version >= 5 and rng.random() < 0.2:
        hastens = machine.version >= 8 and machine.applied_index % 2
        one, kind = (RunNow, OperationKind.RUN_NOW) if hastens else (Wake, OperationKind.WAKE)
        in_bulk = ActOnTasks(f"wake{machine.applied_index}", kind, TaskFilter())
        return rng.choice((one(task_id), one(task_id), in_bulk))
    if rng.random() < 0.4:
        return Cancel(task_id, force=rng.random() < 0.3)
    signal_id = rng.choice((None, str(rng.randrange(5))))
    return Signal(task_id, rng.choice(SIGNALS), rng.choice(RESULTS), signal_id=signal_id)


def _message(rng, machine, new):
    unique = Unique(rng.choice((b"a", b"b")), UniqueAmong.UNFINISHED, in_queue=rng.random() < 0.5)
    extras = (new.extras or NO_EXTRAS)._replace(unique=unique, debounce=None)
    new = new._replace(id=f"message{machine.applied_index}-{rng.random()}", extras=extras)
    return Send((new,), rng.choice(SIGNALS), rng.choice(RESULTS))


def limited(rng, machine):
    """A running task begins several functions with the same limits, so that some must wait."""
    running = [task for task in _tasks(machine) if task.status == "processing"]
    if not running:
        return []
    task, attempt = rng.choice(running), NewAttempt(limits=rng.choice(workload_attempts.LIMITS[1:]))
    steps = tuple(NewStep(f"call#{number}", attempt=attempt) for number in range(4))
    return [AddSteps(task.id, task.run.lease_token, steps, replay=3)]


def resubmitting(rng, machine):
    """Deletes a workflow, and brings all or some of it back."""
    roots = [task for task in _tasks(machine) if task.spec.has_steps and not task.spec.is_child]
    some = [SavedKey(task.id, task.spec.queue, b"d") for task in _tasks(machine)][-2:]
    keys = CopyKeys((*some, SavedKey("gone", "default", b"d", f"{machine.applied_index:032x}")))
    if not roots:
        return [keys, Resubmit("unknown", 1)]
    root = rng.choice(roots)
    parts = list(exporting.commands(machine.state, root, "now", rng.choice((3, 500))))
    ids = [new.id for part in parts for new in part.tasks]
    losses = [each for id_ in ids for each in (Cancel(id_, force=True), DeleteTask(id_))]
    return [keys, *losses, *parts, Retry(root.id)][: rng.choice((None, None, -1, -2))]


def uploading(rng, machine):
    """A running task uploads the result of a function. Some steps name the upload wrongly."""
    running = [task for task in _tasks(machine) if task.status == "processing"]
    if not running:
        return []
    task, upload_id = rng.choice(running), f"step{machine.applied_index}"
    chunks = RESULTS[rng.randrange(3) :]
    ticket = payloads.ticket(upload_id, payloads.digest_of_chunks(chunks))
    names = rng.choices((["large#1"], ["step#1"], ["large#2", "large#3"]), (3, 1, 1))[0]
    steps = tuple(NewStep(name, ticket, uploaded_by="") for name in names)
    result_of = rng.choice((task.id, task.id, None, running[0].id))
    return [
        *(AddChunk("", upload_id, *each, result_of, kept_ms=900) for each in enumerate(chunks)),
        AddSteps(task.id, task.run.lease_token, steps, replay=3),
    ]


def _child_retry(rng, tasks):
    """A retry of one ended child, or of all."""
    ids = [task.id for task in tasks if task.spec.is_child and task.status.is_final]
    options = {"may_be_alone": rng.random() < 0.5, "visible": rng.choice((None, ("default",)))}
    if ids and rng.random() < 0.2:
        return ActOnTasks(str(rng.random()), OperationKind.RETRY_CHILDREN, TaskFilter(), **options)
    return ids and Retry(rng.choice(ids), **options)


def _resume(rng, machine, tasks):
    """A resume of one ended task or of all, perhaps from a step, or with a pace."""
    ended = [task for task in tasks if task.status in {"failed", "cancelled"} and task.run.steps]
    if not ended:
        return None
    task = rng.choice(ended)
    step = rng.choice([None, None, *list(task.run.steps.by_name)[:2]])
    names = ("keeps_keys", "keeps_signals") if step and machine.version >= 10 else ()
    choices = {name: rng.random() < 0.5 for name in names}
    if rng.random() < 0.7:
        return Retry.resuming(task.id, step, **choices)
    pace = {"over_ms": rng.choice((0, 1_000)), "total": rng.randrange(4), "from_step": step}
    pace |= choices
    return ActOnTasks(f"resume{machine.applied_index}", OperationKind.RESUME, TaskFilter(), **pace)


def _tree_retry(rng, tasks):
    """A plain retry of a task with children, if one has ended."""
    ended = [task for task in tasks if task.status in {"failed", "cancelled"} and task.run.steps]
    roots = [task for task in ended if task.run.steps.children and not task.spec.is_child]
    anew = tuple(task.id for task in ended if rng.random() < 0.1)
    return roots and Retry(rng.choice(roots).id, anew=anew, keeps_keys=rng.random() < 0.3)


def _resuming(rng, machine, command, new_task):
    """Often, in place of *command*, the steps of the children that wait to be resumed."""
    own = machine.state.task(command.task_id).run.steps
    if not (own and own.resumable) or rng.random() < 0.3:
        return command
    steps, children = [], []
    for name, earlier in own.resumable.items():
        child, new = machine.state.task(earlier.task_id), new_task()
        spec = new.spec._replace(type=child.spec.type) if child else new.spec
        steps.append(NewStep(name, task=len(children), inputs=earlier.inputs))
        payload = child.payload if child and isinstance(child.payload, bytes) else new.payload
        new_id = f"child{rng.randrange(999)}"
        children.append(new._replace(id=new_id, spec=spec, payload=payload, idempotency=None))
    return AddSteps(command.task_id, command.lease_token, tuple(steps), tuple(children))


def _tasks(machine):
    return list(machine.state.tables.listing)


def _of_worker(rng, machine, task, new_task):
    lease = task.id, task.run.lease_token - (rng.random() < 0.03)
    page = machine.answer(GetSteps(task.id))
    cursor = rng.choice((None, tuple(page.next), tuple(page.next), (page.next.epoch, 1)))
    if rng.random() < 0.35:
        steps, children = _new_steps(rng, machine, new_task)
        return AddSteps(*lease, steps, children, cursor=cursor, continues=rng.random() < 0.2)
    names = [step.name for step in page.steps if step.status == "open" or rng.random() < 0.2]
    names.append(f"signal:{rng.choice(SIGNALS)}#{rng.randint(1, 2)}")
    until = tuple(tuple(rng.choices(names, k=rng.randint(1, 2))) for _ in range(rng.randint(1, 3)))
    commands = (
        Suspend(*lease, until, cursor),
        Restart(*lease, rng.choice((None, *RESULTS)), read=(("go", rng.randrange(3)),)),
        Complete(*lease, rng.choice(RESULTS), read=(("go", 1),) if machine.version >= 6 else None),
        Fail(*lease, "broken", retry=False, exception=rng.choice(RESULTS)),
        Fail(*lease, "stopped", is_cancelled=True),
    )
    return rng.choices(commands, (2 * len(names), 1, 3, 1, 1))[0]


def _new_steps(rng, machine, new_task):
    steps, children = [], []
    for _ in range(rng.randint(1, 4)):
        kinds = (
            {"result": rng.choice(RESULTS)},
            {"error": "gave up", "exception": rng.choice((None, RESULTS[-1]))},
            {"sleep_ms": rng.choice((0, 500, 20_000))},
            {"until_ms": machine.wall_time_ms + rng.randint(-6_000, 3_000)},
            {"cancel": True},
            *[{"task": len(children)}] * 3,
        )
        steps.append(NewStep(f"step#{rng.randint(1, 12)}", **rng.choice(kinds)))
        if steps[-1].task is not None:
            children.append(new_task()._replace(id=f"child{rng.randrange(999)}", idempotency=None))
    return tuple(steps), tuple(children)

"""What callers may see and change if their token is valid for some queues only.

- A request that names another queue is refused.
- Tasks, schedules, operations and workers of other queues are hidden: lists do not contain them,
  and requests for them get the same response as for an unknown id. A caller sees a worker only if
  the token is valid for all queues of the worker.
- Requests that change many tasks, or list dead letters, must name a queue.
- A task is checked with the options that it gets from its type. Its queue, `notify` and `meta` are
  then written into the command, so that the task cannot follow its type elsewhere later. The same
  holds for the queue of the type in `notify`. That needs an up-to-date state. Submissions skip this
  read, because the state machine checks their types' options again (`Submit.visible`).

Each command and query declares what it touches (`cluster/state_machine/scope.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, TypeVar, cast

from quorate.base.errors import BodyUnavailable
from quorate.base.values.new_task import (
    LEFT_OUT_BITS,
    NewTask,
    Notify,
    TaskSpec,
    replaceable_values,
)
from quorate.cluster.replica import Replica
from quorate.cluster.results import Consistency, QueryResult
from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.handlers import COMMANDS, QUERIES
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.schedules.queries import GetSchedule
from quorate.cluster.state_machine.scheduling.queries import GetWorker
from quorate.cluster.state_machine.scope import (
    AddsTasks,
    AddsTasksLater,
    ChoosesName,
    Hides,
    ScopeItem,
    UsesQueue,
    UsesRecord,
    UsesTask,
    UsesTasks,
    UsesWorker,
)
from quorate.cluster.state_machine.tasks.commands import Submit, SubmitEach
from quorate.cluster.state_machine.tasks.queries import GetStatus
from quorate.cluster.state_machine.type_options.records import (
    META_LEFT_OUT,
    NOTIFY_LEFT_OUT,
    QUEUE_LEFT_OUT,
    OptionsByType,
    hidden_option_error,
)
from quorate.cluster.state_machine.workflows.commands import AddSteps
from quorate.gateway.access.callers import Caller
from quorate.gateway.access.listings import Read, visible_counts, visible_page
from quorate.gateway.access.permits import current_caller
from quorate.gateway.access.roles import MONITOR, SUBMIT
from quorate.gateway.schema.outcomes import unknown
from quorate.gateway.schema.problems import Problem, of_refusal
from quorate.gateway.schema.queries import Reading

A = TypeVar("A")
R = TypeVar("R")

# These stay left out, because a workflow whose attempts count as stated would never pause.
_RETRY_OPTIONS = LEFT_OUT_BITS["max_attempts"] | LEFT_OUT_BITS["backoff"]
_CHECKED_OPTIONS = QUEUE_LEFT_OUT | NOTIFY_LEFT_OUT | META_LEFT_OUT
# For each error code that reports an unknown record, the query that reads such a record.
_QUERY_BY_ERROR: Mapping[str, Callable[[str], Query[Any]]] = {
    "task_unknown": GetStatus,
    "schedule_unknown": GetSchedule,
    "worker_unknown": GetWorker,
    "operation_unknown": GetOperation,
}


def submitter(caller: Caller, command: Command[Any]) -> Caller:
    """The caller with the queues to which *command* may add tasks.

    Raises:
        Problem: 403 for a child without the role `submit`.
    """
    is_with_children = isinstance(command, AddSteps) and command.tasks
    return caller.acting_as(SUBMIT) if is_with_children else caller


def is_limited(caller: Caller, command: Command[Any]) -> bool:
    """Whether the caller's queues limit *command*, so that `allowed` must check it."""
    return caller.is_limited or (bool(caller.grants) and submitter(caller, command).is_limited)


def is_allowed_as_given(replica: Replica, caller: Caller, command: Command[Any]) -> bool:
    """Whether *command* is a submission that may skip `allowed`, however old the local state is.

    The state machine checks the options from its types again, but not a `notify` of its own.
    """
    if not isinstance(command, Submit | SubmitEach):
        return False
    types = replica.machine.state.of(OptionsByType)
    return all(
        spec.notify is None
        and caller.may_use(types.queue_of(spec))
        and (_notify_of_type(types, spec) is None or types.is_in_default_queue(spec))
        for spec in _specs_by_id(command.tasks).values()
    )


def _notify_of_type(types: OptionsByType, spec: TaskSpec) -> Notify | None:
    options = types.get(spec.type)
    return None if options is None else options.notify


def _specs_by_id(tasks: tuple[NewTask, ...]) -> dict[int, TaskSpec]:
    return {id(new.spec): new.spec for new in tasks}  # Hashing a spec is slow.


def needs_fresh_state(command: Command[Any]) -> bool:
    """Whether what *command* touches can change, so that `allowed` needs an up-to-date state."""
    return any(map(_can_move, COMMANDS[type(command)].scope(command)))


def _can_move(item: ScopeItem) -> bool:
    if isinstance(item, AddsTasks):
        return any(new.spec.left_out & _CHECKED_OPTIONS or new.spec.notify for new in item.tasks)
    return isinstance(item, AddsTasksLater | UsesRecord)


async def allowed(replica: Replica, caller: Caller, command: Command[R]) -> Command[R]:
    """Return *command* as the caller may propose it: with a queue for each of its tasks.

    Raises:
        Problem: 403 for another queue, 404 for a record that the caller cannot see, 409 if such a
            record has the name of a new one.
        QuorateError: as `Replica.read`.
    """
    limited: Any = command
    for item in COMMANDS[type(command)].scope(command):
        types = replica.machine.state.of(OptionsByType)
        if isinstance(item, AddsTasks):
            # A child is never submitted twice, and inherits options that it has left out.
            settle = _with_checked_options if isinstance(command, AddSteps) else _with_all_options
            submitted = _specs_by_id(item.tasks)
            adding = submitter(caller, command)
            specs = {key: settle(types, adding, spec) for key, spec in submitted.items()}
            if specs != submitted:
                tasks = [new._replace(spec=specs[id(new.spec)]) for new in item.tasks]
                limited = replace(limited, tasks=tuple(tasks))
        elif isinstance(item, AddsTasksLater):
            limited = item.with_spec(_with_checked_options(types, caller, item.spec))
        else:
            await _check(replica, caller, item)
    return cast("Command[R]", limited)


def _with_checked_options(types: OptionsByType, caller: Caller, spec: TaskSpec) -> TaskSpec:
    """Return *spec* with its queue, `notify` and `meta`, or refuse it."""
    checked = _with_all_options(types, caller, spec)
    return spec._replace(
        queue=checked.queue,
        notify=checked.notify,
        meta=checked.meta,
        left_out=spec.left_out & ~_CHECKED_OPTIONS,
    )


def _with_all_options(types: OptionsByType, caller: Caller, spec: TaskSpec) -> TaskSpec:
    """Return *spec* with all options of its type, as the state machine would, or refuse it.

    It keeps the submitted values, by which a repeated submission is recognized.
    """
    _check_queue(types, caller, spec)
    if option := types.hidden_option(spec, caller.queues):
        raise Problem("forbidden", hidden_option_error(spec, option))
    # `apply` takes tasks, so wrap the spec in a blank one.
    (applied,) = types.apply((NewTask("", b"", spec),))
    settled = applied.spec._replace(left_out=spec.left_out & _RETRY_OPTIONS)
    if settled.notify is None:
        return settled
    if settled.notify == _notify_of_type(types, spec) and types.is_in_default_queue(spec):
        return settled  # Only a token for all queues can have set it.
    notify = _allowed_notify(types, caller, settled.notify)
    return settled._replace(notify=notify, submitted=replaceable_values(spec))


def _allowed_notify(types: OptionsByType, caller: Caller, notify: Notify) -> Notify:
    """Return *notify* with its queue, or refuse it."""
    if not notify.on:
        return notify
    queue = types.queue_of_notification(notify)
    spec = TaskSpec(notify.type, "", left_out=META_LEFT_OUT)
    if notify.queue is not None:
        caller.check_queue(queue)
    else:
        advice = _missing_queue_advice(spec) if queue == spec.queue else ""
        caller.check_hidden(queue, f"the queue of the type {notify.type} in `notify`{advice}")
    if types.hidden_option(spec._replace(queue=queue), caller.queues):
        raise Problem(
            "forbidden",
            f"the `meta` of the type {notify.type} in `notify` concerns a queue for which the "
            "token is not valid: use another type",
        )
    return notify._replace(queue=queue)


def _check_queue(types: OptionsByType, caller: Caller, spec: TaskSpec) -> None:
    queue = types.queue_of(spec)
    if queue == spec.queue:
        is_named = not spec.left_out & QUEUE_LEFT_OUT
        caller.check_queue(queue, advice="" if is_named else _missing_queue_advice(spec))
    else:
        caller.check_hidden(queue, f"the queue of the type {spec.type}")


def _missing_queue_advice(spec: TaskSpec) -> str:
    return (
        f". The cluster knows no other queue than {spec.queue} for the type {spec.type}: if its"
        " handler declares one, run `quorate apply` with a token for all queues"
    )


async def _check(replica: Replica, caller: Caller, item: ScopeItem) -> None:
    match item:
        case UsesQueue(queue, advice):
            caller.check_queue(queue, advice=advice)
        case UsesTask(task_id):
            await check_task(replica, caller, task_id)
        case UsesTasks(task_ids):
            await _check_tasks(replica, caller, task_ids)
        case UsesWorker(worker_id):
            await check_worker(replica, caller, worker_id)
        case UsesRecord(query, unknown):
            record = replica.machine.answer(query)
            if record is None or not _sees(caller, record):
                raise of_refusal(unknown, {})
        case ChoosesName(query, name, conflict):
            record = await _find(replica, query)
            if record is not None and not _sees(caller, record):
                # The error tells nothing else about the hidden record.
                raise of_refusal(Refused(conflict, f"{name} is in use: choose another"), {})
        case _:  # `AllQueues`. Any other item gets this strictest check too.
            caller.check_all_queues()


async def check_task(replica: Replica, caller: Caller, task_id: str) -> None:
    """Raise `task_unknown` if the task does not exist, or the caller may not use its queue.

    Raises:
        Problem: 404.
    """
    task = await _find(replica, GetStatus(task_id))
    if task is None or not caller.may_use(task.queue):
        raise unknown_task(task_id)


async def _check_tasks(replica: Replica, caller: Caller, task_ids: list[str]) -> None:
    visible: set[str] = set()  # The queues that have passed, to save matching them again.
    for task_id in task_ids:
        task = replica.machine.state.task(task_id)
        if task is not None and (task.spec.queue in visible or caller.may_use(task.spec.queue)):
            visible.add(task.spec.queue)
        else:
            await check_task(replica, caller, task_id)


async def check_worker(replica: Replica, caller: Caller, worker_id: str) -> None:
    """Raise `worker_unknown` if the worker does not exist, or the caller may not see it.

    Raises:
        Problem: 404.
    """
    worker = await _find(replica, GetWorker(worker_id))
    if worker is None or not _sees(caller, worker):
        raise unknown_worker(worker_id)


async def check_unlisted(replica: Replica, problem: Problem, name: str) -> None:
    """Raise 403 in place of the 404 *problem* if another grant lets the caller see the record.

    Raises:
        Problem: 403.
    """
    caller = current_caller()
    query = _QUERY_BY_ERROR.get(problem.code)
    if query is None or caller is None or not (caller.grants and caller.is_limited):
        return
    record = (await replica.read(query(name), consistency=Consistency.STALE)).value
    queues = () if record is None else _queues_of(record)
    if all(queue is not None and caller.has_in(MONITOR, queue) for queue in queues):
        # The caller may know of the record, but the grants of this request may not cover it.
        for queue in queues:
            caller.check_queue(queue)


def unknown_task(task_id: str) -> Problem:
    """The error for a hidden task, which is the same as for one that does not exist."""
    return unknown("task", task_id)


def unknown_worker(worker_id: str) -> Problem:
    """The error for a hidden worker, which is the same as for one that does not exist."""
    return Problem("worker_unknown", f"there is no worker {worker_id}")


async def _find(replica: Replica, query: Query[A | None]) -> A | None:
    """Run *query* on local state. If it finds nothing, repeat it as a linearizable read."""
    found = (await replica.read(query, consistency=Consistency.STALE)).value
    return found if found is not None else (await replica.read(query)).value


async def read_visible(
    replica: Replica, caller: Caller, query: Query[A], reading: Reading, read: Read
) -> QueryResult[A]:
    """Answer *query* with *read*, as if there were only the caller's queues.

    Raises:
        Problem: as `allowed`, or 403 if the result cannot be limited to the caller's queues.
    """
    declared = QUERIES[type(query)]
    for item in declared.scope(query):
        await _check(replica, caller, item)
    if Hides.COUNTS in declared.hides:
        return cast("QueryResult[A]", await visible_counts(read, caller.may_use, reading))
    limited: Any = query
    if Hides.RECORDS in declared.hides:
        limited = replace(limited, sees=caller.may_use)
    if Hides.CURSORS in declared.hides:
        return await visible_page(read, limited, reading)
    try:
        result = await read(limited, reading)
    except BodyUnavailable:
        if Hides.RESULT in declared.hides:  # The error must not reveal a hidden task.
            await check_task(replica, caller, limited.task_id)
        raise
    return replace(result, value=visible_value(caller, query, result.value))


def visible_value(caller: Caller, query: Query[A], value: A) -> A | None:
    """The result of *query*, or None if it is a single record that the caller may not see."""
    is_record = value is not None and Hides.RESULT in QUERIES[type(query)].hides
    return None if is_record and not _sees(caller, value) else value


def _sees(caller: Caller, record: Any) -> bool:
    """Whether the token is valid for all queues of a record. A `queue` of None means all."""
    return all(queue is not None and caller.may_use(queue) for queue in _queues_of(record))


def _queues_of(record: Any) -> Sequence[str | None]:
    return record.queues if hasattr(record, "queues") else (record.queue,)

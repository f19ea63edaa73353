"""What callers may see and change if their token is valid for some queues only.

- A request that names another queue is refused.
- Tasks, schedules, operations and workers of other queues are hidden: lists do not contain them,
  and requests for them get the same answer as for an unknown id. A caller sees a worker only if the
  token is valid for all queues of the worker.
- Requests that count or change many tasks must name a queue.
- If a task names no queue, the queue of its type is checked and written into the command. So the
  task cannot follow its type into another queue later.

If this module has no rule for a command or query, these callers may not use it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, TypeVar, cast

from quorate.cluster.replica import Replica
from quorate.cluster.results import Answered, Consistency
from quorate.cluster.state_machine import commands, queries, queue_commands
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.flow_control import commands as flow_commands
from quorate.cluster.state_machine.flow_control import queries as flow_queries
from quorate.cluster.state_machine.new_task import Kind, NewTask
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.type_options import QUEUE_LEFT_OUT
from quorate.cluster.state_machine.schedules import commands as schedule_commands
from quorate.cluster.state_machine.schedules import queries as schedule_queries
from quorate.gateway.access.callers import Caller
from quorate.gateway.access.listings import Listing, Read, visible_counts, visible_page
from quorate.gateway.schema.problems import Problem
from quorate.gateway.schema.queries import Reading

A = TypeVar("A")
R = TypeVar("R")

# Commands, grouped by what they refer to, such as a task or a worker.
_OF_TASK = (
    *(commands.Cancel, commands.Retry, queue_commands.RemoveDead),
    *(commands.Complete, commands.Fail, commands.Release, commands.Report),
)
_OF_WORKER = (commands.Heartbeat, commands.Leave, commands.Drain)
_OF_SCHEDULE = (
    *(schedule_commands.DeleteSchedule, schedule_commands.PauseSchedule),
    *(schedule_commands.ResumeSchedule, schedule_commands.RunSchedule),
)
_OF_QUEUE = (
    *(queue_commands.PauseQueue, queue_commands.ResumeQueue, queue_commands.PurgeQueue),
    *(queue_commands.RetryDead, flow_commands.SetQueue),
)


def needs_fresh_state(command: Command[Any]) -> bool:
    """Whether the queue of *command* can change, so that `allowed` needs an up-to-date state."""
    if isinstance(command, commands.Submit | commands.SubmitEach):
        return any(new.kind.left_out & QUEUE_LEFT_OUT for new in command.tasks)
    return isinstance(command, (schedule_commands.PutSchedule, *_OF_SCHEDULE))


async def allowed(replica: Replica, caller: Caller, command: Command[R]) -> Command[R]:
    """Return *command* as the caller may propose it: with a queue for each of its tasks.

    Raises:
        Problem: 403 for another queue, 404 for a record that the caller cannot see, 409 if such a
            record has the name of a new one.
        QuorateError: as `Replica.read`.
    """
    if isinstance(command, commands.Submit | commands.SubmitEach):
        tasks = _allowed_tasks(replica, caller, command.tasks)
        return cast("Command[R]", replace(command, tasks=tasks))
    if isinstance(command, schedule_commands.PutSchedule):
        return cast("Command[R]", _allowed_schedule(replica, caller, command))
    await _check_command(replica, caller, command)
    return command


def _allowed_tasks(
    replica: Replica, caller: Caller, tasks: tuple[NewTask, ...]
) -> tuple[NewTask, ...]:
    settled: dict[Kind, Kind] = {}
    for new in tasks:
        if new.kind in settled:
            continue
        kind = new.kind
        _allowed_queue(replica, caller, kind)
        if kind.left_out & QUEUE_LEFT_OUT:
            # Apply all options, as the state machine would. That keeps the submitted values, by
            # which a repeated submission is recognized.
            (applied,) = replica.machine.state.type_options.apply((new,))
            kind = applied.kind._replace(left_out=0)
        settled[new.kind] = kind
    return tuple([new._replace(kind=settled[new.kind]) for new in tasks])


def _allowed_schedule(
    replica: Replica, caller: Caller, command: schedule_commands.PutSchedule
) -> schedule_commands.PutSchedule:
    kind = command.definition.kind
    queue = _allowed_queue(replica, caller, kind)
    known = replica.machine.answer(schedule_queries.GetSchedule(command.name))
    if known is not None and not _sees_queue_of(caller, known):
        raise _in_use("id_conflict", command.name)
    kind = kind._replace(queue=queue, left_out=kind.left_out & ~QUEUE_LEFT_OUT)
    return replace(command, definition=command.definition._replace(kind=kind))


def _allowed_queue(replica: Replica, caller: Caller, kind: Kind) -> str:
    """Return the queue of a new task, or refuse it."""
    queue = replica.machine.state.type_options.queue_of(kind)
    if queue == kind.queue:
        caller.check_queue(queue)
    else:
        caller.check_hidden(queue, f"the queue of the type {kind.type}")
    return queue


async def _check_command(replica: Replica, caller: Caller, command: Command[Any]) -> None:
    match command:
        case commands.Register(worker_id=worker_id, queues=queues):
            for queue in queues:
                caller.check_queue(queue, advice=". Choose the worker's queues with --queues")
            worker = await _find(replica, queries.GetWorker(worker_id))
            if worker is not None and not _sees_worker(caller, worker):
                raise _in_use("id_conflict", worker_id)
        case commands.CompleteBatch(results=results):
            for task_id, _, _ in results:
                await check_task(replica, caller, task_id)
        case queue_commands.ActOnTasks(operation_id=operation_id, filter=wanted):
            caller.check_queue(wanted.queue)
            operation = await _find(replica, queries.GetOperation(operation_id))
            if operation is not None and not _sees_queue_of(caller, operation):
                raise _in_use("operation_conflict", operation_id)
        case _:
            await _check_named(replica, caller, command)


async def _check_named(replica: Replica, caller: Caller, command: Command[Any]) -> None:
    """Check a command that names one queue, task, worker or schedule."""
    if isinstance(command, _OF_QUEUE):
        caller.check_queue(command.queue)
    elif isinstance(command, _OF_TASK):
        await check_task(replica, caller, command.task_id)
    elif isinstance(command, _OF_WORKER):
        await check_worker(replica, caller, command.worker_id)
    elif isinstance(command, _OF_SCHEDULE):
        known = replica.machine.answer(schedule_queries.GetSchedule(command.name))
        if known is None or not _sees_queue_of(caller, known):
            raise Problem("schedule_unknown", f"there is no schedule {command.name}")
    else:
        caller.check_all_queues()


async def check_task(replica: Replica, caller: Caller, task_id: str) -> None:
    """Raise `task_unknown` if the task does not exist, or the caller may not use its queue.

    Raises:
        Problem: 404.
    """
    task = await _find(replica, queries.GetTask(task_id))
    if task is None or not caller.may_use(task.queue):
        raise unknown_task(task_id)


async def check_worker(replica: Replica, caller: Caller, worker_id: str) -> None:
    """Raise `worker_unknown` if the worker does not exist, or the caller may not see it.

    Raises:
        Problem: 404.
    """
    worker = await _find(replica, queries.GetWorker(worker_id))
    if worker is None or not _sees_worker(caller, worker):
        raise unknown_worker(worker_id)


def unknown_task(task_id: str) -> Problem:
    """The error for a hidden task, which is the same as for one that does not exist."""
    return Problem("task_unknown", f"there is no task {task_id}")


def unknown_worker(worker_id: str) -> Problem:
    """The error for a hidden worker, which is the same as for one that does not exist."""
    return Problem("worker_unknown", f"there is no worker {worker_id}")


def _in_use(code: str, name: str) -> Problem:
    """The error for a name that a hidden record has. It tells nothing else about that record."""
    return Problem(code, f"{name} is in use: choose another")


async def _find(replica: Replica, query: Query[A | None]) -> A | None:
    """Run *query* on local state. If it finds nothing, repeat it as a linearizable read."""
    found = (await replica.read(query, consistency=Consistency.STALE)).value
    return found if found is not None else (await replica.read(query)).value


# Queries that count tasks. The caller must specify a queue for these.
_COUNTING = (queries.CountTasks, queries.ListFailures)
# Lists from which the state machine leaves out what the caller may not see.
_LISTS = (
    *(queries.ListTasks, queries.ListQueues),
    *(queries.ListWorkers, schedule_queries.ListSchedules),
)
# Queries that need no check here. Either they reveal nothing about any queue, or the caller's
# access has already been checked.
_UNLIMITED = (
    queries.Span,
    *(flow_queries.GetLimit, flow_queries.ListLimits),
)


async def answer(
    replica: Replica, caller: Caller, query: Query[A], reading: Reading, read: Read
) -> Answered[A]:
    """Answer *query* with *read*, as if there were only the caller's queues.

    Raises:
        Problem: as `allowed`, or 403 if the answer cannot be limited to the caller's queues.
    """
    if isinstance(query, queries.Count):
        return cast("Answered[A]", await visible_counts(read, caller.may_use, reading))
    await _check_query(replica, caller, query)
    limited: Query[Any] = query
    if isinstance(limited, _LISTS):
        limited = replace(limited, sees=caller.may_use)
    if isinstance(limited, Listing):
        return await visible_page(read, limited, reading)
    answered = await read(limited, reading)
    return replace(answered, value=shown(caller, query, answered.value))


async def _check_query(replica: Replica, caller: Caller, query: Query[Any]) -> None:
    if isinstance(query, _COUNTING):
        caller.check_queue(query.filter.queue)
    elif isinstance(query, queries.ListDead | queries.GetQueue):
        caller.check_queue(query.queue)
    elif isinstance(query, queries.Timeline):
        await check_task(replica, caller, query.task_id)
    elif isinstance(query, queries.ListTasks):
        if query.filter.queue is not None:
            caller.check_queue(query.filter.queue)
    elif not isinstance(query, (*_UNLIMITED, *_LISTS)) and type(query) not in _SEES:
        caller.check_all_queues()


def shown(caller: Caller, query: Query[A], found: A) -> A | None:
    """The answer to *query*, or None if it is a single record that the caller may not see."""
    sees = _SEES.get(type(query))
    return found if sees is None or found is None or sees(caller, found) else None


def _sees_worker(caller: Caller, worker: queries.WorkerView) -> bool:
    return all(map(caller.may_use, worker.queues))


def _sees_queue_of(
    caller: Caller, record: queries.TaskView | queries.OperationView | schedule_queries.ScheduleView
) -> bool:
    return record.queue is not None and caller.may_use(record.queue)


# For each query of a single record, whether the caller may see that record.
_SEES: Mapping[type[Query[Any]], Callable[[Caller, Any], bool]] = {
    queries.GetTask: _sees_queue_of,
    queries.GetWorker: _sees_worker,
    queries.GetOperation: _sees_queue_of,
    schedule_queries.GetSchedule: _sees_queue_of,
}

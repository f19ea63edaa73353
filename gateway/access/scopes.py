"""What callers may see and change if their token is valid for some queues only.

- A request that names another queue is refused.
- Tasks, schedules, operations and workers of other queues are hidden: lists do not contain them,
  and requests for them get the same answer as for an unknown id. A caller sees a worker only if the
  token is valid for all queues of the worker.
- Requests that count or change many tasks must name a queue.

If this module has no rule for a command or query, these callers may not use it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeVar

from quorate.cluster.replica import Replica
from quorate.cluster.results import Consistency
from quorate.cluster.state_machine import commands, queries, queue_commands
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.flow_control import commands as flow_commands
from quorate.cluster.state_machine.flow_control import queries as flow_queries
from quorate.cluster.state_machine.new_task import Kind, NewTask
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.schedules import commands as schedule_commands
from quorate.cluster.state_machine.schedules import queries as schedule_queries
from quorate.gateway.access.callers import Caller
from quorate.gateway.schema.problems import Problem

A = TypeVar("A")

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


async def check_command(replica: Replica, caller: Caller, command: Command[Any]) -> None:
    """Refuse *command* if it concerns a queue for which the caller's token is not valid.

    Raises:
        Problem: 403 for another queue, 404 for a record that the caller cannot see.
        QuorateError: as `Replica.read`.
    """
    match command:
        case commands.Submit(tasks=tasks) | commands.SubmitEach(tasks=tasks):
            for kind in dict.fromkeys(new.kind for new in tasks):
                caller.check_queue(_queue_of(replica, kind))
        case commands.Register(queues=queues):
            for queue in queues:
                caller.check_queue(queue, advice=". Choose the worker's queues with --queues")
        case commands.CompleteBatch(results=results):
            for task_id, _, _ in results:
                await check_task(replica, caller, task_id)
        case queue_commands.ActOnTasks(filter=wanted):
            caller.check_queue(wanted.queue)
        case schedule_commands.PutSchedule(name=name, definition=definition):
            caller.check_queue(_queue_of(replica, definition.kind))
            known = await _find(replica, schedule_queries.GetSchedule(name))
            if known is not None:
                caller.check_queue(_queue_of(replica, known.definition.kind))
        case _:
            await _check_named(replica, caller, command)


async def _check_named(replica: Replica, caller: Caller, command: Command[Any]) -> None:
    """Like `check_command`, for a command that names one queue, task, worker or schedule."""
    if isinstance(command, _OF_QUEUE):
        caller.check_queue(command.queue)
    elif isinstance(command, _OF_TASK):
        await check_task(replica, caller, command.task_id)
    elif isinstance(command, _OF_WORKER):
        await check_worker(replica, caller, command.worker_id)
    elif isinstance(command, _OF_SCHEDULE):
        known = await _find(replica, schedule_queries.GetSchedule(command.name))
        if known is None or not caller.may_use(_queue_of(replica, known.definition.kind)):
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


async def _find(replica: Replica, query: Query[A | None]) -> A | None:
    """Run *query* on local state. If it finds nothing, repeat it as a linearizable read."""
    found = (await replica.read(query, consistency=Consistency.STALE)).value
    return found if found is not None else (await replica.read(query)).value


def _queue_of(replica: Replica, kind: Kind) -> str:
    """Return the queue of a new task, taking into account the default queue of its type."""
    options = replica.machine.state.type_options
    return options.apply((NewTask("", b"", kind),))[0].kind.queue


# Queries that count tasks. The caller must specify a queue for these.
_COUNTING = (queries.CountTasks, queries.ListFailures)
# Queries that need no check here. Either they reveal nothing about any queue, or the caller's
# access has already been checked.
_UNLIMITED = (
    *(queries.Span, queries.Count, queries.WorkerProgress),
    *(flow_queries.GetLimit, flow_queries.ListLimits),
)


async def check_query(replica: Replica, caller: Caller, query: Query[Any]) -> None:
    """Refuse *query* if its answer cannot be limited to the caller's queues.

    Raises:
        Problem: as `check_command`.
    """
    if isinstance(query, _COUNTING):
        caller.check_queue(query.filter.queue)
    elif isinstance(query, queries.ListDead | queries.GetQueue):
        caller.check_queue(query.queue)
    elif isinstance(query, queries.Timeline):
        await check_task(replica, caller, query.task_id)
    elif isinstance(query, queries.ListTasks):
        if query.filter.queue is not None:
            caller.check_queue(query.filter.queue)
    elif not isinstance(query, _UNLIMITED) and type(query) not in _SHOWN:
        caller.check_all_queues()


def shown(caller: Caller, query: Query[A], answer: A) -> A:
    """The part of an answer that the caller may see."""
    show = _SHOWN.get(type(query))
    return answer if show is None or answer is None else show(caller, answer)


def _sees_worker(caller: Caller, worker: queries.WorkerView) -> bool:
    return all(map(caller.may_use, worker.queues))


def _sees_schedule(caller: Caller, schedule: schedule_queries.ScheduleView) -> bool:
    return caller.may_use(schedule.definition.kind.queue)


def _sees_task(caller: Caller, task: queries.TaskView) -> bool:
    return caller.may_use(task.queue)


def _sees_queue(caller: Caller, queue: queries.QueueView) -> bool:
    return caller.may_use(queue.name)


def _sees_operation(caller: Caller, operation: queries.OperationView) -> bool:
    return operation.queue is not None and caller.may_use(operation.queue)


def _one(sees: Callable[[Caller, Any], bool]) -> Callable[[Caller, Any], Any]:
    return lambda caller, record: record if sees(caller, record) else None


def _page(field: str, sees: Callable[[Caller, Any], bool]) -> Callable[[Caller, Any], Any]:
    def show(caller: Caller, page: Any) -> Any:
        records: Iterable[Any] = getattr(page, field)
        return page._replace(**{field: tuple(each for each in records if sees(caller, each))})

    return show


# For each query type, a function that removes from the answer what the caller may not see.
_SHOWN: Mapping[type[Query[Any]], Callable[[Caller, Any], Any]] = {
    queries.GetTask: _one(_sees_task),
    queries.ListTasks: _page("tasks", _sees_task),
    queries.GetWorker: _one(_sees_worker),
    queries.ListWorkers: _page("workers", _sees_worker),
    queries.ListQueues: _page("queues", _sees_queue),
    queries.GetOperation: _one(_sees_operation),
    schedule_queries.GetSchedule: _one(_sees_schedule),
    schedule_queries.ListSchedules: _page("schedules", _sees_schedule),
}

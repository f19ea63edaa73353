"""What a command or query touches, for tokens that are valid for some queues only.

This module only describes; `gateway/access/scopes.py` checks, in the order of the scope's items.
A *record* is the result of a query for one thing, with a field `queue` or `queues`. A token sees
the record if it is valid for all of them.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Flag, auto
from typing import Any, NamedTuple, Protocol

from quorate.base.values.new_task import NewTask, TaskSpec
from quorate.cluster.state_machine.commands import Command, Refusal, Refused
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.queue_patterns import Patterns


class AllQueues(NamedTuple):
    """The token must be valid for all queues."""


class UsesQueue(NamedTuple):
    """The token must be valid for this queue. None is refused: the request must name a queue."""

    queue: str | None
    advice: str = ""  # The end of the error message.


class UsesTask(NamedTuple):
    """The token must see this task. A hidden task is reported as unknown."""

    task_id: str


class UsesTasks(NamedTuple):
    """Like a `UsesTask` for each id, but quicker to check."""

    task_ids: list[str]


class UsesWorker(NamedTuple):
    """The token must see this worker. A hidden worker is reported as unknown."""

    worker_id: str


class UsesRecord(NamedTuple):
    """The token must see the record that *query* finds in the newest state."""

    query: Query[Any]
    unknown: Refused  # The handler's reply if there is no such record. A hidden one gets it too.


class ChoosesName(NamedTuple):
    """The command creates or replaces the record that *query* finds. It must not be hidden."""

    query: Query[Any]
    name: str
    conflict: Refusal


class AddsTasks(NamedTuple):
    """The token must be valid for the queues of these tasks: see `new_tasks`."""

    tasks: tuple[NewTask, ...]


class AddsTasksLater(NamedTuple):
    """The token must be valid for the queue that tasks of this *spec* would get now.

    That queue is written into the command, so that the tasks cannot follow their type elsewhere.
    So are the type's `notify` and `meta`.
    """

    spec: TaskSpec
    with_spec: Callable[[TaskSpec], Command[Any]]  # The command with another *spec*.


ScopeItem = (
    AllQueues
    | UsesQueue
    | UsesTask
    | UsesTasks
    | UsesWorker
    | UsesRecord
    | ChoosesName
    | AddsTasks
    | AddsTasksLater
)
Scope = tuple[ScopeItem, ...]


class Hides(Flag):
    """What a token that is valid for some queues only does not get of a query's result."""

    NOTHING = 0
    RESULT = auto()  # The result is a record, and becomes None if the token does not see it.
    RECORDS = auto()  # The handler leaves records out of a list, by the query's field `sees`.
    # The result is a page `(records, next)`, whose cursor could name a hidden record. The gateway
    # reads on until the page has a record, or the list ends.
    CURSORS = auto()
    COUNTS = auto()  # The gateway computes the `Counts` from the visible queues and workers.


class _OfQueue(Protocol):
    @property
    def queue(self) -> str | None: ...


class _OfBucket(Protocol):
    @property
    def bucket(self) -> str: ...


class _OfTask(Protocol):
    @property
    def task_id(self) -> str: ...


class _OfWorker(Protocol):
    @property
    def worker_id(self) -> str: ...


class _Submission(Protocol):
    @property
    def tasks(self) -> tuple[NewTask, ...]: ...

    @property
    def visible(self) -> Patterns: ...


def all_queues(_request: object) -> Scope:
    """The scope of a request that concerns the whole cluster, or is never sent for a caller."""
    return (AllQueues(),)


def no_queue(_request: object) -> Scope:
    """The scope of a request that every token may send."""
    return ()


def of_queue(request: _OfQueue) -> Scope:
    """The scope of a request that names a `queue`."""
    return (UsesQueue(request.queue),)


def of_optional_queue(request: _OfQueue) -> Scope:
    """Like `of_queue`, for a query that covers all visible queues if it names none."""
    return () if request.queue is None else (UsesQueue(request.queue),)


def of_bucket(request: _OfBucket) -> Scope:
    """The scope of a request that names a `bucket`. A token's queues are its buckets too."""
    return (UsesQueue(request.bucket),)


def of_task(request: _OfTask) -> Scope:
    """The scope of a request that names a `task_id`."""
    return (UsesTask(request.task_id),)


def of_worker(request: _OfWorker) -> Scope:
    """The scope of a request that names a `worker_id`."""
    return (UsesWorker(request.worker_id),)


def new_tasks(command: _Submission) -> Scope:
    """The scope of a submission.

    The gateway writes the queues and the caller's name into its `tasks`, and the token's queues
    into `visible`.
    """
    return (AddsTasks(command.tasks),)

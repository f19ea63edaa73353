"""The async client: submits tasks to any node of a cluster and waits for their results."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, aclosing
from copy import copy
from itertools import islice
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, ParamSpec, Self, TypeVar, Unpack, overload

from quorate.base.values.constants import BATCH_TASKS_MAX
from quorate.client.audit import Audit
from quorate.client.blocking_submissions import DirectCall
from quorate.client.bulk_actions import BulkActions
from quorate.client.callers import Callers, DefaultCallers
from quorate.client.connection import Reply
from quorate.client.copies import Copies
from quorate.client.current_run import begin_effect
from quorate.client.defaults import ClientOptions, ClientSettings
from quorate.client.errors import refusal
from quorate.client.flow_control import FlowControl
from quorate.client.handles import Handle
from quorate.client.items import AnyIterable, AsyncItems
from quorate.client.locks import Locks
from quorate.client.maintenance import Maintenance
from quorate.client.map_window import Window
from quorate.client.maps import AsyncResults, counting
from quorate.client.middleware import Outgoing, entered
from quorate.client.nodes import Nodes
from quorate.client.queues import Queues
from quorate.client.schedules import Schedules
from quorate.client.signals import Signal, as_sent
from quorate.client.statistics import Statistics
from quorate.client.store import Buckets
from quorate.client.submissions import (
    MapOptions,
    Submission,
    SubmitOptions,
    Submittable,
    check_data,
    submission_of,
)
from quorate.client.topics import Topics
from quorate.client.urls import parse_urls
from quorate.client.work import Work
from quorate.conversion.annotations import short_repr
from quorate.conversion.reports import UNDECLARED
from quorate.protocol.wire.ids import new_id
from quorate.protocol.wire.preferences import MINIMAL
from quorate.protocol.wire.timestamps import Duration

if TYPE_CHECKING:
    from quorate.client.sendable import Sendable

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")


class Client(
    Copies,
    BulkActions,
    Nodes,
    Queues,
    FlowControl,
    Schedules,
    Buckets,
    Locks,
    Statistics,
    Topics,
    Work,
    Maintenance,
    Audit,
):
    """A client for one cluster. Event loops, threads and forked processes can share it.

    To close its connections early, use it as an async context manager, or call `close`.

    Examples:
        ```python
        async with Client() as client:
            handle = await client.submit(greet, "World")
            print(await handle.result(timeout=60))
        ```
    """

    def __init__(
        self,
        urls: str | Iterable[str] | None = None,
        *,
        patience_seconds: Duration | None = None,
        traceparent: Callable[[], str | None] | None = None,
        token: str | None = None,
        token_file: str | Path | None = None,
        ca_file: str | Path | None = None,
        client_cert: str | Path | None = None,
        client_key: str | Path | None = None,
    ) -> None:
        """Create a client. It connects on the first call.

        Args:
            urls: the nodes' addresses, as a list or a string with commas. Without them, each call
                goes to the process's default cluster, and omitted options come from `configure`.
            patience_seconds: the retry deadline: for how long a failed call is retried on the next
                node; 30 by default. With 0, a call is sent once.
            traceparent: a function that is called for each submission. It returns the caller's W3C
                trace context, for the handler's `Context`. With OpenTelemetry, you do not need it.
            token: needed if the nodes require tokens. By default `QUORATE_TOKEN`.
            token_file: instead of *token*, a file whose token may change. By default
                `QUORATE_TOKEN_FILE`.
            ca_file: for `https://`, the CA certificates to trust instead of the system's. By
                default `QUORATE_CA_FILE`.
            client_cert: the client's own certificate. By default `QUORATE_CLIENT_CERT`.
            client_key: the key of that certificate. By default `QUORATE_CLIENT_KEY`.

        Raises:
            ValueError: an address is invalid.
        """
        options = ClientOptions(
            patience_seconds=patience_seconds,
            traceparent=traceparent,
            token=token,
            token_file=token_file,
            ca_file=ca_file,
            client_cert=client_cert,
            client_key=client_key,
        )
        super().__init__(
            DefaultCallers(options)
            if urls is None
            else Callers(ClientSettings(parse_urls(urls), options))
        )

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections. A later call opens new ones."""
        await self._callers.close()

    @overload
    async def submit(
        self, task: Submittable[P, R], /, *args: P.args, **kwargs: P.kwargs
    ) -> Handle[R]: ...

    @overload
    async def submit(
        self, task: str, data: Sendable = None, /, **options: Unpack[SubmitOptions]
    ) -> Handle[Any]: ...

    async def submit(
        self, task: Submittable[..., Any] | str, /, *args: Any, **kwargs: Any
    ) -> Handle[Any]:
        """Submit a task: pass a handler and its arguments, or a type name, data and options.

        Returns once a majority of the nodes has stored the task.

        Args:
            task: a handler, or the name of a task type.
            *args: the handler's arguments. After a name, the task's data.
            **kwargs: the handler's arguments. After a name, the task's options (`SubmitOptions`).

        Raises:
            InvalidRequest: some fields are invalid; `errors` has a message for each of them.
            ClusterFull: after `patience_seconds`, the memory or disk quota was still used up.
            QueueFull: the queue has reached its `max_length`.
            NoQuorum: the task was not submitted.
            OutcomeUnknown: the task may have been submitted. If you set an `id` or an
                `idempotency_key`, you can submit it again without creating a second task.
            TypeError, ValueError, OverflowError: the data cannot be serialized.

        Examples:
            ```python
            await client.submit(greet, "World")
            await client.submit(greet.using(priority="high"), name="World")
            await client.submit("my_tasks.greet", "World", priority="high")
            ```
        """
        submission = submission_of(task, args, kwargs)
        # This is `_middleware` and `_send_one`, inlined because every task passes through here.
        outgoing, callers = one_task(submission), self._callers.current()
        with entered(callers.middleware, outgoing):
            caller = callers.of_running_loop()
            try:
                reply = await caller.call("submit", outgoing.tasks[0], extras=outgoing.headers)
            except Exception as error:
                check_data(outgoing.submissions, error)
                raise
        return self._handle_of(reply, outgoing)

    async def submit_many(self, submissions: Iterable[Submission[R]]) -> list[Handle[R]]:
        """Submit up to 1,000 tasks atomically. The handles have the same order as *submissions*.

        Args:
            submissions: the tasks, each from `Handler.submission` or `Submission`.

        Raises:
            InvalidRequest: as in `submit`; `errors` names the item, such as `tasks[9].priority`.

        Examples:
            ```python
            handles = await client.submit_many(greet.submission(name) for name in ["Ann", "Bob"])
            greetings = [await handle for handle in handles]
            ```
        """
        outgoing = many_tasks(submissions)
        if not outgoing.tasks:
            return []
        with self._middleware(outgoing):
            return await self._send_many(outgoing)

    @overload
    def map(
        self,
        task: Submittable[..., R] | str,
        /,
        *iterables: AnyIterable,
        return_exceptions: Literal[False] = False,
        **options: Unpack[MapOptions],
    ) -> AsyncResults[R]: ...
    @overload
    def map(
        self,
        task: Submittable[..., R] | str,
        /,
        *iterables: AnyIterable,
        return_exceptions: bool,
        **options: Unpack[MapOptions],
    ) -> AsyncResults[R | Exception]: ...
    def map(
        self, task: Submittable[..., R] | str, /, *iterables: AnyIterable, **options: Any
    ) -> AsyncResults[Any]:
        """Run a task for each item on this cluster, and yield the results, as `Handler.amap` does.

        Args:
            task: a handler, or the name of a task type.
            *iterables: one for each parameter. After a name, one with the data of the tasks.
            **options: those of `Handler.map`.
        """
        return AsyncResults(AsyncItems(task, iterables), Window.of(self, options))

    async def submit_each(
        self, task: Submittable[..., R] | str, /, *iterables: AnyIterable
    ) -> list[Handle[R]]:
        """Submit a task for each of any number of items, as `Handler.asubmit_each` does.

        Args:
            task: a handler, or the name of a task type.
            *iterables: one for each parameter. After a name, one with the data of the tasks.
        """
        items = AsyncItems(task, iterables)
        handles: list[Handle[R]] = []
        with counting(items, handles):
            async with aclosing(items):
                while not items.has_ended:
                    handles += await self.submit_many(await items.atake())
                    if pause := items.pause:
                        await asyncio.wait([pause])
        return handles

    @overload
    async def send(
        self, task: Submission[R], name: str, data: Sendable = None, *, id: str | None = None
    ) -> Handle[R]: ...
    @overload
    async def send(
        self, task: Submission[R], name: Signal[None], *, id: str | None = None
    ) -> Handle[R]: ...
    @overload
    async def send(
        self, task: Submission[R], name: Signal[T], data: T, *, id: str | None = None
    ) -> Handle[R]: ...
    async def send(
        self,
        task: Submission[R],
        name: Signal[Any] | str,
        data: Any = None,
        *,
        id: str | None = None,  # noqa: A002 - The field's own name.
    ) -> Handle[R]:
        """Send a message (signal-with-start): signal a unique task, and submit it if it is missing.

        If the task completes without reading the message, a next task gets it. The handle is that
        of the task which has the message now. Its `is_duplicate` says whether that task existed.

        Args:
            task: from `Handler.submission` or `Submission`. It gets `unique="unfinished"`.
            name: a `Signal`, or the signal's name.
            data: what the workflow's `context.signal` returns.
            id: a message with the same name and id for an equal task is not stored again.

        Raises:
            TypeError: *task* is no submission, or *data* is not valid for the type of the `Signal`.
            StepsFull: the task has too many steps. Other errors are those of `submit`.

        Examples:
            ```python
            await client.send(greet.submission("Ann"), "message", "Hello")
            ```
        """
        outgoing, message = one_message(task, name, data, id)
        with self._middleware(outgoing):
            return await self._send_message(outgoing, message)

    @overload
    def handle(self, task_id: str) -> Handle[Any]: ...

    @overload
    def handle(self, task_id: str, task: Submittable[..., R]) -> Handle[R]: ...

    def handle(self, task_id: str, task: Submittable[..., Any] | None = None) -> Handle[Any]:
        """Return a handle for a task that was submitted earlier. Sends no request.

        Args:
            task_id: the task's id.
            task: the task's handler. With it, the result, the output and the progress are converted
                to the types that it declares.
        """
        reports = getattr(task, "reports", UNDECLARED)
        return Handle(self, task_id, returns=getattr(task, "returns", None), reports=reports)

    # `BlockingClient` uses these steps too, so that middleware runs on the thread that submits.

    def _middleware(self, outgoing: Outgoing) -> AbstractContextManager[Any, None]:
        return entered(self._callers.current().middleware, outgoing)

    async def _send_one(self, outgoing: Outgoing, sent: DirectCall | None) -> Handle[Any]:
        task = outgoing.tasks[0]
        try:
            reply = await self._caller.call("submit", task, extras=outgoing.headers, sent=sent)
        except Exception as error:
            check_data(outgoing.submissions, error)
            raise
        return self._handle_of(reply, outgoing)

    def _handle_of(self, reply: Reply, outgoing: Outgoing) -> Handle[Any]:
        value, submission = reply.value, outgoing.submissions[0]
        task_id = value["task_id"]
        existed = "duplicate" in value and not _is_generated_id(outgoing, 0, task_id)
        return Handle(self, task_id, submission.returns, reply.index, existed, submission.reports)

    async def _send_message(self, outgoing: Outgoing, message: dict[str, Any]) -> Handle[Any]:
        submission, body = outgoing.submissions[0], message_request(outgoing, message)
        try:
            reply = await self._caller.call("send", body, extras=outgoing.headers)
        except Exception as error:
            check_data(outgoing.submissions, error)
            raise
        task_id, existed = reply.value["task_id"], not reply.value["started"]
        return Handle(self, task_id, submission.returns, reply.index, existed, submission.reports)

    async def _send_many(self, outgoing: Outgoing) -> list[Handle[Any]]:
        body = {"tasks": outgoing.tasks}
        try:
            reply = await self._caller.call("submit_batch", body, extras=outgoing.headers)
        except Exception as error:
            check_data(outgoing.submissions, error)
            raise
        ids = reply.value["task_ids"]
        pairs = zip(ids, outgoing.submissions, strict=True)
        existing = reply.value.get("duplicates", ())
        duplicates = {at for at in existing if not _is_generated_id(outgoing, at, ids[at])}
        return [
            Handle(self, task_id, item.returns, reply.index, index in duplicates, item.reports)
            for index, (task_id, item) in enumerate(pairs)
        ]


def _is_generated_id(outgoing: Outgoing, index: int, task_id: str) -> bool:
    """Whether the client generated *task_id*. A duplicate is then its own earlier attempt."""
    is_chosen = outgoing.submissions[index].options.get("id") is not None
    return not is_chosen and task_id == outgoing.tasks[index].get("id")


def one_task(submission: Submission[Any]) -> Outgoing:
    """Return the request for `submit`. It asks only for the id: a handle needs nothing else."""
    return Outgoing((submission,), [submission.body()], {"prefer": MINIMAL})


def many_tasks(submissions: Iterable[Submission[Any]]) -> Outgoing:
    """Return the request for `submit_many`."""
    submissions = list(islice(submissions, BATCH_TASKS_MAX + 1))  # There may be no end.
    if len(submissions) > BATCH_TASKS_MAX:
        reason = f"must have at most {BATCH_TASKS_MAX:,} items: for more, use submit_each"
        errors = [{"field": "tasks", "message": reason}]
        raise refusal(422, {"code": "invalid", "detail": f"tasks {reason}", "errors": errors})
    return Outgoing(submissions, [submission.body() for submission in submissions], {})


def one_message(
    task: Submission[Any], name: Signal[Any] | str, data: Any, message_id: str | None
) -> tuple[Outgoing, dict[str, Any]]:
    """Return the task for `send`, and the other fields of the request."""
    if not isinstance(task, Submission):
        raise TypeError(
            f"a message needs a submission, such as handler.submission(…), not {short_repr(task)}"
        )
    name, data = as_sent(name, data)
    begin_effect("message", name)
    unique = copy(task)  # With the option, equal arguments are encrypted alike.
    unique.options = {"unique": "unfinished", **task.options}
    message = {"name": name, "data": data, "id": new_id() if message_id is None else message_id}
    return Outgoing((unique,), [unique.body()], {}), message


def message_request(outgoing: Outgoing, message: dict[str, Any]) -> dict[str, Any]:
    """Return the request for `send`, from what `one_message` and the middleware have made."""
    task = outgoing.tasks[0]
    task.pop("implicit", None)
    if "id" not in outgoing.submissions[0].options:
        task.pop("id", None)  # The message's id identifies a repetition.
    return {**message, "task": task}

"""Handles of submitted tasks: follow, signal, cancel or resume a task, and wait for its result."""

from __future__ import annotations

import asyncio
import inspect
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Generator
from contextlib import aclosing
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, NoReturn, TypeVar, Unpack, cast, overload

from quorate.base.errors import NotCommitted, OutcomeUnknown
from quorate.client.current_run import current_run, waits
from quorate.client.defaults import on_wait_of_test
from quorate.client.errors import NO_RESULTS, TaskEnded, readable
from quorate.client.filters import ResumeOptions
from quorate.client.following import FINAL, OnGap, OnRestart, OnRewind, Page, changes, output_pages
from quorate.client.pauses import describe_pause
from quorate.client.signals import Signal
from quorate.conversion.annotations import Annotation, Misfit
from quorate.conversion.encryption.envelopes import decrypt, opened
from quorate.conversion.reports import UNDECLARED, Report, ReportTypes
from quorate.conversion.results import ANYTHING, ResultType, of_hint
from quorate.conversion.step_results import Lost, for_caller
from quorate.protocol import types
from quorate.protocol.wire.timestamps import Duration, in_seconds, seconds_to_wait

if TYPE_CHECKING:
    from quorate.client.client import Client
    from quorate.client.failover import Object
    from quorate.client.sendable import Sendable

T = TypeVar("T")
R = TypeVar("R")

log = logging.getLogger(__name__)

WAIT_SECONDS = 30.0  # How long one request waits on the server before it is repeated.
# The shorter wait for a stale read. The node may have lost contact with the leader, and would then
# not learn that the task has ended.
STALE_READ_SECONDS = 5.0
TEST_WAIT_SECONDS = 1.0  # The wait in a test, whose cluster must look for pauses meanwhile.
_STUCK = frozenset({"worker", "paused"})  # Values of `waiting_for` for tasks that may wait forever.
LATE_SECONDS = 1.0  # Extra time for a response to arrive after the server's wait has ended.

_FOREVER_SECONDS = 1e9

# What Celery, Dramatiq, Taskiq, arq, RQ and futures call the attributes of a handle.
_NAMES_ELSEWHERE = {
    "result()": (
        "get", "get_result", "join", "latest_result", "return_value", "wait", "wait_result",
    ),
    "status()": (
        "done", "failed", "get_status", "is_failed", "is_finished", "is_ready", "ready", "state",
        "successful",
    ),
    "task()": ("exception", "get_progress", "info", "refresh", "result_info", "traceback"),
    "cancel()": ("abort", "revoke"),
    "resume()": ("requeue",),
    "id": ("job_id", "message_id", "task_id"),
}  # fmt: skip


def refuse_attribute(handle: object, name: str) -> NoReturn:
    """Raise `AttributeError`. If another task queue uses *name*, suggest Quorate's equivalent."""
    advice = "".join(f": use `{ours}`" for ours, names in _NAMES_ELSEWHERE.items() if name in names)
    raise AttributeError(f"{type(handle).__name__!r} object has no attribute {name!r}{advice}")


class Handle(Generic[R]):
    """A submitted task. `await handle` waits for its result, as `result` does.

    The result is converted to the return type that the handler is annotated with. It stays a JSON
    value or bytes if the task was submitted by its type's name. So do output, progress and the
    checkpoint, also if they are not valid for the types that `@task` declares.

    Attributes:
        id: the task's id.
        is_duplicate: whether the task existed before, so that no new one was created.
    """

    __slots__ = ("_client", "_known_index", "_reports", "_returns", "_seen", "id", "is_duplicate")

    def __init__(
        self,
        client: Client,
        task_id: str,
        returns: Annotation | None = None,
        known_index: int | None = None,
        is_duplicate: bool = False,
        reports: ReportTypes = UNDECLARED,
    ) -> None:
        self.id = task_id
        self.is_duplicate = is_duplicate
        # A log index at which the task exists. It allows one stale read, which resets it to None.
        self._known_index = known_index
        self._client = client
        self._returns = returns
        self._reports = reports
        self._seen: dict[str, int] | None = None  # The position of what `step` has returned.

    def __repr__(self) -> str:
        return f"<handle of task {self.id}>"

    if not TYPE_CHECKING:  # A type checker would accept every name.
        __getattr__ = refuse_attribute

    def __await__(self) -> Generator[Any, None, R]:
        return self.result().__await__()

    async def task(self) -> types.Task:
        """Return the task with all its fields."""
        return self._with_types(await self._client.task(self.id))

    async def status(self) -> types.TaskStatus:
        """Return the task's current status."""
        task: types.Task = await self._client.call("task", {"id": self.id})
        return task["status"]

    async def result(self, timeout: Duration | None = None) -> R:  # noqa: ASYNC109 - Part of the API.
        """Wait until the task has ended and return its result.

        If no node can be reached, the client keeps retrying until the timeout.

        Args:
            timeout: how long to wait, in seconds or as a `timedelta`. None waits without a limit.

        Raises:
            TaskFailed, TaskCancelled, TaskExpired: the task ended without a result.
            RequestRefused: a script has completed, but its output could not be stored.
            TypeError: the task has completed, but its result does not fit the return type.
            EncryptionError: the result is encrypted, and cannot be decrypted.
            TimeoutError: the task has not ended yet, or no node could be reached.
            TaskUnknown: there is no task with this id, or it is no longer kept.

        Examples:
            ```python
            handle = await greet.asubmit("World")
            try:
                print(await handle.result(timeout=60))
            except TaskFailed as failure:
                print(failure.error)
            ```
        """
        return await self._result_of(await self._wait(timeout))

    async def _result_of(self, task: types.Task) -> R:
        if error := NO_RESULTS.get(task["status"]):
            raise error(task)
        # The task comes without a result that is large or hidden, which takes another request.
        is_left_out = "result_bytes" in task or "content_hidden" in task
        result = await self._client.result(self.id) if is_left_out else task["result"]
        unset = task.get("result_unset")
        if unset is not None and "content_hidden" in task:
            first = {"id": self.id, "of": "result", "number": 0}
            unset = (await self._client.call("task_chunk", first)).get("result_unset")
        return cast("R", self._typed(result, unset))

    def _typed(self, result: Any, unset: str | None) -> Any:
        """Convert *result* to the annotated type. Raises `TypeError` if it does not fit."""
        readable(result)
        if self._returns is None:
            return result
        if type(result) is dict and not self._returns.is_encrypted:
            result = opened(result)  # A run with a secret encrypts a result without a type.
        try:
            return self._returns.read_result(result, unset)
        except Misfit as error:
            raise TypeError(
                f"task {self.id} has completed, but the result {error}. `client.result(id)` returns"
                " its JSON form"
            ) from None

    def _with_types(self, task: types.Task) -> types.Task:
        """Convert `last_progress` and `checkpoint`. The field `progress` stays as it is stored."""
        if self._returns is not None:  # The handler is known.
            task["last_progress"] = self._typed_report("progress", task["last_progress"])
            task["checkpoint"] = self._typed_report("checkpoint", task["checkpoint"])
        return task

    def _typed_report(self, kind: Report, value: Any) -> Any:
        try:
            return self._reports.read(kind, value)
        except Misfit as error:
            log.warning("the %s of task %s was not converted: it %s", kind, self.id, error)
            return decrypt(value)

    async def ended(self, timeout: Duration | None = None) -> types.Task:  # noqa: ASYNC109 - As in `result`.
        """Wait until the task has ended, successfully or not, and return it.

        Args:
            timeout: how long to wait, in seconds or as a `timedelta`. None waits without a limit.

        Raises:
            TimeoutError: the task has not ended yet, or no node could be reached.
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        return self._with_types(await self._client._with_result(await self._wait(timeout)))

    async def _wait(self, timeout: Duration | None) -> types.Task:  # noqa: ASYNC109 - As in `result`.
        seconds = None if timeout is None else seconds_to_wait("timeout", timeout)
        with waits.get()(self.id):
            return await self._ended(seconds)

    async def _ended(self, timeout: float | None) -> types.Task:  # noqa: ASYNC109 - As in `result`.
        if timeout is not None:
            return await self._ended_within(timeout)
        on_wait = on_wait_of_test() if current_run.get() is None else None
        usual = WAIT_SECONDS if on_wait is None else min(WAIT_SECONDS, TEST_WAIT_SECONDS)
        wait, is_warned = usual, False
        while (task := await self._read_task(wait))["status"] not in FINAL:
            is_warned = is_warned or warn_if_stuck(task)
            if on_wait is not None and on_wait is on_wait_of_test():  # The test may have ended.
                sooner = await asyncio.to_thread(on_wait, self.id)
                wait = sooner or usual
        return task

    async def _ended_within(self, timeout: float) -> types.Task:  # noqa: ASYNC109 - As in `result`.
        status, why = "has an unknown status", ""
        try:
            async with asyncio.timeout(timeout + LATE_SECONDS):
                async for task in _read_repeatedly(self._read_task, timeout):
                    if task["status"] in FINAL:
                        return task
                    status, why = f"is {task['status']}", _why_waiting(task)
        except (NotCommitted, OutcomeUnknown, TimeoutError) as error:
            message = f"task {self.id} {status} after {timeout:g} seconds{why}"
            raise TimeoutError(message) from error
        raise TimeoutError(f"task {self.id} {status} after {timeout:g} seconds{why}")

    async def _read_task(self, wait: float, *, patience_seconds: float | None = None) -> types.Task:
        """Wait up to *wait* seconds for the task to end, and return the task in any case.

        A completed task never changes again, so the first read may use any node's local state. A
        failed, cancelled or expired task may have been retried since, so these statuses are
        confirmed by a linearizable read. If the first read finds the task unfinished, the node may
        have lost contact with the leader, so all later reads are linearizable.
        """
        known_index, self._known_index = self._known_index, None
        if known_index is None or not wait:
            task = await self._client.call(
                "task", {"id": self.id}, wait=wait, patience_seconds=patience_seconds
            )
            return self._pin_id(task)
        task = await self._client.call(
            "task",
            {"id": self.id},
            wait=min(wait, STALE_READ_SECONDS),
            patience_seconds=patience_seconds,
            after_index=known_index,
        )
        if task["status"] in NO_RESULTS:
            return await self._client.task(self.id)
        return self._pin_id(task)

    def _pin_id(self, task: types.Task) -> types.Task:
        """Set `id` to that of *task* if it is debounced, and return *task*.

        An id from an outbox may be an alias, which would later refer to the next debounced task.
        """
        if task["debounce"]:
            self.id = task["id"]
        return task

    async def output(
        self,
        *,
        on_restart: OnRestart | None = None,
        on_gap: OnGap | None = None,
        on_rewind: OnRewind | None = None,
    ) -> AsyncGenerator[Any, None]:
        """Yield the values that the handler emits, from the first, in order, until the task ends.

        For a workflow, they include those of the children that have `forward_output=True`.

        If the task runs again, the new run's values replace the old ones. The functions that tell
        you so may be synchronous or async.

        Args:
            on_restart: called before the values of a new run, so that you can discard what you
                have.
            on_gap: called with the number of values that are skipped because they are no longer
                kept.
            on_rewind: called with the number of newest values to discard, if a step runs again. It
                can also stand in for *on_restart*.

        Raises:
            TaskFailed, TaskCancelled, TaskExpired: after the last value, as in `result`.
            EncryptionError: a value is encrypted, and cannot be decrypted.
            Restarted, OutputGone: in place of a call of *on_restart* or *on_gap*.
            TaskUnknown: there is no task with this id, or it is no longer kept.

        Examples:
            ```python
            words = []
            async for word in handle.output(on_restart=words.clear):
                words.append(word)
            ```
        """
        async with aclosing(self._output_pages(rewinds=on_rewind is not None)) as pages:
            async for page in pages:
                for notice in page.notices(on_restart, on_gap, on_rewind):
                    if inspect.isawaitable(returned := notice()):
                        await returned
                for value in page.values:
                    yield value

    async def _output_pages(self, *, rewinds: bool) -> AsyncGenerator[Page, None]:
        if self._known_index is None:  # The id may be an alias, and pages of output have no id.
            self._pin_id(await self._client.call("task", {"id": self.id}))
        with waits.get()(self.id):
            async with aclosing(output_pages(self._poll, self.id, rewinds=rewinds)) as pages:
                async for page in pages:
                    if self._returns is not None:
                        page.values[:] = [self._typed_report("output", v) for v in page.values]
                    yield page

    async def watch(self) -> AsyncGenerator[types.Task, None]:
        """Yield the task now, and at each change of its status, progress or steps, until it ends.

        Changes that happen while you handle an earlier one are yielded as one: the newest state.

        Raises:
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        with waits.get()(self.id):
            async with aclosing(changes(self._poll)) as tasks:
                async for task in tasks:
                    yield self._with_types(await self._client._with_result(self._pin_id(task)))

    async def _poll(self, name: str, parameters: Object, wait: float) -> Any:
        return await self._client.call(name, {"id": self.id, **parameters}, wait=wait)

    @overload
    async def step(
        self,
        name: str,
        annotation: type[T],
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - As in `result`.
        newer: bool = False,
    ) -> T: ...
    @overload
    async def step(
        self,
        name: str,
        annotation: object = ...,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - As in `result`.
        newer: bool = False,
    ) -> Any: ...
    async def step(
        self,
        name: str,
        annotation: object = Any,
        *,
        timeout: Duration | None = None,  # noqa: ASYNC109 - As in `result`.
        newer: bool = False,
    ) -> Any:
        """Return the newest result of the workflow's steps of this name, or wait for the first.

        Args:
            name: the name that the handler gives the step, after those of its scopes.
            annotation: the type of the result. Without it, you get the JSON form.
            timeout: how long to wait, in seconds or as a `timedelta`. None waits without a limit.
            newer: wait for a newer result than the last that this handle has returned for *name*.

        Raises:
            TaskFailed, TaskCancelled, TaskExpired: the workflow has ended so, without this step.
            TaskEnded: it has completed without this step.
            TypeError: the result does not fit the type, or could not be saved.
            TimeoutError: the step has not completed yet, or no node could be reached.
            TaskUnknown: there is no task with this id, or it is no longer kept.
        """
        if isinstance(in_seconds(annotation), int | float):
            raise TypeError(f"step {name!r} got {annotation!r} as its type: write timeout=…")
        returns = ANYTHING if annotation is Any else of_hint(annotation)
        seconds = _FOREVER_SECONDS if timeout is None else seconds_to_wait("timeout", timeout)
        with waits.get()(self.id):
            step = await self._newest_step(name, seconds, newer=newer)
        if "result_bytes" in step:
            step["result"] = await self._client.result(self.id, step=step["name"])
        return _result_of_step(step, returns)

    async def _newest_step(self, name: str, seconds: float, *, newer: bool) -> types.Step:
        after = self._seen.get(name, 0) if newer and self._seen else 0
        late = f"task {self.id} has no {'newer ' * bool(after)}result of the step {name!r}"
        try:
            async with asyncio.timeout(seconds + LATE_SECONDS):
                if self._known_index is None and self._seen is None:  # As in `_output_pages`.
                    self._pin_id(await self._client.call("task", {"id": self.id}))
                seen = self._seen = {} if self._seen is None else self._seen
                body = {"id": self.id, "name": name, "after": after}
                read = partial(self._client.call, "newest_step", body)
                async for reply in _read_repeatedly(read, seconds):
                    if (step := reply["step"]) is not None:
                        seen[name] = step["position"]
                        return cast("types.Step", step)
        except TaskEnded:
            task = await self._client.call("task", {"id": self.id})
            if error := NO_RESULTS.get(task["status"]):
                raise error(task) from None
            raise
        except (NotCommitted, OutcomeUnknown, TimeoutError) as error:
            raise TimeoutError(f"{late} after {seconds:g} seconds") from error
        raise TimeoutError(f"{late} after {seconds:g} seconds")

    async def steps(self) -> list[types.Step]:
        """Return all steps of the task, in the order in which they were added."""
        return await self._client.steps(self.id)

    @overload
    async def signal(
        self, name: str, data: Sendable = None, *, id: str | None = None
    ) -> types.Signalled: ...
    @overload
    async def signal(self, name: Signal[None], *, id: str | None = None) -> types.Signalled: ...
    @overload
    async def signal(
        self, name: Signal[T], data: T, *, id: str | None = None
    ) -> types.Signalled: ...
    async def signal(
        self,
        name: Signal[Any] | str,
        data: Any = None,
        *,
        id: str | None = None,  # noqa: A002 - The field's own name.
    ) -> types.Signalled:
        """Send a signal to the task, as `Client.signal` does.

        Args:
            name: a `Signal`, or the signal's name.
            data: what the workflow's `context.signal` returns.
            id: makes it safe to send the signal again.

        Raises:
            TaskEnded, StepsFull: the signal was not stored.
        """
        return await self._client.signal(self.id, name, data, id=id)

    async def cancel(self, *, force: bool = False) -> types.CancelledTask:
        """Cancel the task, as `Client.cancel` does. Returns the task.

        Args:
            force: end the task and its descendants at once. No compensation runs.

        Raises:
            TaskEnded: the task has completed or expired.
        """
        self._known_index = None  # A stale read could miss this change.
        return await self._client.cancel(self.id, force=force)

    async def resume(self, **options: Unpack[ResumeOptions]) -> types.RetriedTask:
        """Continue the failed or paused task, as `Client.resume` does. Returns the task.

        Args:
            **options: those of `Client.resume`.
        """
        self._known_index = None  # A stale read could miss this change.
        return await self._client.resume(self.id, **options)

    async def resume_preview(self, **options: Unpack[ResumeOptions]) -> types.ResumePreview:
        """Return which steps `resume` would run again, which stay, and the compensations.

        Args:
            **options: those of `Client.resume`.
        """
        return await self._client.resume_preview(self.id, **options)

    async def retry(self, **options: Unpack[ResumeOptions]) -> types.RetriedTask:
        """Another name of `resume`.

        Args:
            **options: those of `Client.resume`.
        """
        return await self.resume(**options)

    async def wake(self) -> types.MovedTask:
        """Let a blocked workflow replay, as `Client.wake` does. Returns the task.

        Raises:
            TaskEnded: the task has ended.
        """
        return await self._client.wake(self.id)

    async def later_signals(self, from_step: str) -> list[str]:
        """Return the step names of the signals that arrived after this step.

        Args:
            from_step: the step, such as "reserve#1".
        """
        return await self._client.later_signals(self.id, from_step)


async def _read_repeatedly(read: Callable[..., Awaitable[T]], seconds: float) -> AsyncIterator[T]:
    """Make the long poll *read* at least once, and repeatedly until *seconds* have passed."""
    loop = asyncio.get_running_loop()
    until = loop.time() + seconds
    left = max(0.0, seconds)
    while left >= 0:
        wait = min(left, WAIT_SECONDS)
        yield await read(wait=wait, patience_seconds=left - wait + LATE_SECONDS)
        left = until - loop.time()


def _result_of_step(step: types.Step, returns: ResultType) -> Any:
    saved, annotation = readable(step["result"]), returns.annotation
    try:
        if step["kind"] == "function":
            return for_caller(saved, returns)
        value = returns.read(saved if annotation.is_encrypted else opened(saved))
        return (
            value if returns is ANYTHING else annotation.with_unset(value, step.get("result_unset"))
        )
    except Lost as lost:
        raise TypeError(
            f"the result of step {step['name']!r} was not saved: {lost.args[1]}"
        ) from None
    except Misfit as error:
        raise TypeError(f"step {step['name']!r} has completed, but the result {error}") from None


def _why_waiting(task: types.Task) -> str:
    """Return ": " and the reason why the task has not ended, or "" if the reason is unknown."""
    why = describe_pause(task) or task["waiting_detail"]
    if task["status"] == "retrying" and not why:
        why = f"its last attempt failed, and it will be retried: {task['error']}"
    if why and task["waiting_for"] == "worker" and task["type"].startswith("__main__."):
        why += (
            "; workers cannot import a handler from a notebook or a prompt, so move it to a module"
        )
    return f": {why}" if why else ""


def warn_if_stuck(task: types.Task) -> bool:
    """If the task could wait forever, log why it waits and return True."""
    if task["waiting_for"] not in _STUCK and "paused" not in task:
        return False
    log.warning("still waiting for the result of task %s%s", task["id"], _why_waiting(task))
    return True

"""The history of the tasks of a test's cluster, including those that it no longer keeps.

It changes nothing that is replicated. Use `History` on the node's event loop.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import Any, Generic, TypeVar, cast

import msgpack

from quorate.base.values.events import Event
from quorate.base.values.new_task import Policy
from quorate.base.values.payloads import Stored
from quorate.client.errors import TaskFailed
from quorate.cluster.state_machine.bodies import Bodies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import BLOCKED, FAILED, RETRYING
from quorate.cluster.state_machine.read_only.searches.queries import task_view
from quorate.cluster.state_machine.records.pauses import is_paused_child, paused_tasks, pauses_of
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.uploads.queries import read_whole
from quorate.conversion.encryption.envelopes import opened
from quorate.gateway.responses.tasks import serialize_task
from quorate.protocol.wire.encoding import Format, serialize
from quorate.testing.raised import Raised
from quorate.worker.handler import Handler
from quorate.worker.runs.garbage import keep_variables

R = TypeVar("R")

USUAL_ATTEMPTS = Policy().max_attempts
_PAUSED = (
    "The step {0.step!r} of the workflow {0.workflow_id} has paused, so the handler has not got"
    " `StepFailed`. If it should, raise `GiveUp` in the step, or state `max_attempts`. To test"
    " the pause itself, call `run_until_idle(raise_failures=False)`."
)


class SubmittedTask(Mapping[str, Any], Generic[R]):
    """A task as it was when the test asked. `task["tenant"]` gives any field of the HTTP API."""

    def __init__(
        self, handler: Handler[..., R], fields: Mapping[str, Any], argument: str | None
    ) -> None:
        self._handler = handler
        self._fields = fields
        self._argument = argument
        self.id: str = fields["id"]
        self.status: str = fields["status"]

    @cached_property
    def arguments(self) -> dict[str, Any]:
        """The handler's arguments by name, with their annotated types."""
        return self._handler.read(self._handler.bind(self["data"], self._argument))

    @property
    def result(self) -> R | None:
        """The result with its annotated type, or None if the task has not completed."""
        if self.status != "completed":
            return None
        returns, result = self._handler.returns, self["result"]
        form = result if returns.is_encrypted else opened(result)
        return cast("R", returns.read_result(form, self.get("result_unset")))

    def __getitem__(self, name: str) -> Any:
        return self._fields[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._fields)

    def __len__(self) -> int:
        return len(self._fields)

    def __repr__(self) -> str:
        return f"<{self.status} task {self['type']!r} with {self['data']!r}>"


class _AllBodies(Bodies):
    """Passes bodies on to the node, and keeps them even after their tasks are removed."""

    def __init__(self, of_node: Bodies) -> None:
        super().__init__()
        self._of_node = of_node

    def add(self, stored: Stored, content: bytes) -> None:
        super().add(stored, content)
        self._of_node.add(stored, content)

    def unwritten(self, stored: Stored) -> bytes | None:
        return self._of_node.unwritten(stored)


class History:
    """Follows the cluster's events, as a `Subscriber`."""

    has_waiters = True  # Part of `Subscriber`. This one always wants the events.

    def __init__(self, machine: StateMachine) -> None:
        self.raised: Raised = {}
        self._of_paused: dict[tuple[str, str], Exception] = {}  # By task id and step.
        self.runs: Counter[str] = Counter()  # The leases of each task since it was last cleared.
        self.changes = 0  # How many tasks were submitted or leased.
        self._machine = machine
        self._of_node = machine.state.bodies
        machine.state.bodies = _AllBodies(self._of_node)
        self._tasks: list[Task] = []
        self._retried: dict[str, Task] = {}
        self._unreported: dict[str, Task] = {}  # Dead letters and paused tasks, oldest first.

    def dispatch(self, *events: Event) -> None:
        """Handle the next events."""
        for event in events:
            task = self._machine.state.task(event.task_id or "")
            if task is None:
                continue
            if event.kind in ("submitted", "leased"):
                self.changes += 1
            if event.kind == "submitted":
                self._tasks.append(task)
            elif event.kind == "leased":
                self.runs[task.id] += 1
            elif event.kind == "step":
                self._on_step(task, event.step or "")
            elif event.kind == "paused" or (
                event.kind == "failed" and not task.spec.plain.is_child
            ):
                self._unreported[task.id] = task
            elif event.status == RETRYING:
                self._retried[task.id] = task

    def _on_step(self, task: Task, name: str) -> None:
        steps = steps_of(task)
        step = None if steps is None else steps.by_name.get(name)
        # A step gets its position when it ends, so this one has further attempts to make.
        if step is not None and step.attempts is not None and not step.position:
            self._retried[task.id] = task
        else:
            del self.runs[task.id]  # The workflow has made progress, so count its runs anew.

    def missed(self) -> None:
        """Do nothing: a single node misses no events."""

    def clear(self) -> None:
        """Drop all tasks, so that their memory can be freed."""
        for collection in (self._tasks, self._retried, self._unreported, self.raised):
            collection.clear()
        self._of_paused.clear()
        self._machine.state.bodies = self._of_node

    def retried(self) -> list[Task]:
        """Return the unfinished tasks that wait for a retry, or have waited for one."""
        state = self._machine.state
        self._retried = {
            task_id: task
            for task_id, task in self._retried.items()
            if not task.status.is_final and state.task(task_id) is task
        }
        return list(self._retried.values())

    def about_to_pause(self) -> list[Task]:
        """Return the tasks that are past the usual attempts, and are retried until they pause."""
        return list(filter(_is_about_to_pause, self.retried()))

    def keep_pause(self, task_id: str, step: str, error: BaseException) -> None:
        """Record the error with which a function pauses. Any thread may call this."""
        if isinstance(error, Exception):
            self._of_paused[task_id, step] = error
            keep_variables(error)

    def pause_in(self, task_id: str) -> Exception | None:
        """Return the exception of a pause that blocks this task, if there is one."""
        task = self._machine.state.task(task_id)
        if task is None or task.status is not BLOCKED:
            return None
        blocked = (each for each in paused_tasks(task) if each.status is BLOCKED)
        return next(map(self._error_of_pause, blocked), None)

    async def submitted(self, handler: Handler[..., R]) -> list[SubmittedTask[R]]:
        """Return the tasks of *handler*, oldest first."""
        return [
            SubmittedTask(handler, await self._fields(task), task.spec.argument)
            for task in self._tasks
            if task.spec.type == handler.name
        ]

    async def take_failure(self) -> Exception | None:
        """Return the exception of the first dead letter or pause since the last call, if any."""
        tasks, self._unreported = self._unreported.values(), {}
        task = next((each for each in tasks if each.status is FAILED or pauses_of(each)), None)
        if task is None:
            return None
        if task.status is not FAILED:
            return self._error_of_pause(task)
        error = self._raised_last(task)
        return TaskFailed(await self._fields(task)) if error is None else error

    def _error_of_pause(self, task: Task) -> Exception:
        pause = pauses_of(task)[0]
        is_local = pause.workflow_id == task.id
        error = self._of_paused.get((task.id, pause.step)) if is_local else self._raised_last(task)
        if error is None:
            error = RuntimeError(pause.error)
        if (note := _PAUSED.format(pause)) not in getattr(error, "__notes__", ()):
            with contextlib.suppress(Exception):  # The exception may be immutable.
                error.add_note(note)
        return error

    def _raised_last(self, task: Task) -> Exception | None:
        token, error = self.raised.get(task.id, (None, None))
        run = task.run
        # The last run may have ended in another way, such as a timeout.
        return error if run is not None and token == run.lease_token == run.accepted_token else None

    async def _fields(self, task: Task) -> Mapping[str, Any]:
        query = self._machine.state.answer
        view = query(task_view, task, {})
        if view.payload_bytes:
            view = view._replace(payload=query(read_whole, task.payload, {}), payload_bytes=None)
        if view.result_bytes and task.run is not None:
            view = view._replace(result=query(read_whole, task.run.result, {}), result_bytes=None)
        response = serialize_task(view)
        fields: Mapping[str, Any] = msgpack.unpackb(await serialize(response, Format.MSGPACK))
        return fields


def _is_about_to_pause(task: Task) -> bool:
    if task.spec.plain.pauses and task.run is not None and task.run.attempts >= USUAL_ATTEMPTS:
        return not is_paused_child(task)
    steps = steps_of(task)
    tried = [step.attempts for step in steps.open_steps() if not step.is_paused] if steps else []
    return any(each and each.pauses and each.failed >= USUAL_ATTEMPTS for each in tried)

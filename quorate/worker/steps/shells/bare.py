"""The steps of a `Context` that a test has created: they run one by one, and no time passes."""

from __future__ import annotations

import asyncio
import contextvars
import math
from collections.abc import Awaitable, Generator, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Any, NoReturn

from quorate.base.values.step_values import signal_step
from quorate.client.signals import as_sent
from quorate.worker.context import Context, as_current
from quorate.worker.handler import Handler
from quorate.worker.kept_values import kept, kept_checkpoint
from quorate.worker.outcomes import Completed
from quorate.worker.steps.core.journal import Journal, Saved
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.kinds import Part, Signal, Single
from quorate.worker.steps.running.functions import (
    Ended,
    await_function,
    await_in_task,
    call_function,
    failure_fields,
    running_step,
)
from quorate.worker.steps.versions import NEWEST
from quorate.worker.steps.workflow import Workflow


class BareShell:
    """Calls functions and children once. In a race, signals win, and sleeps come last."""

    def __init__(self, context: Context, results: Sequence[Any]) -> None:
        """*results* has the result or the exception of each dependency."""
        if not isinstance(results, list | tuple):
            raise TypeError(f"dependencies must be a list of results, not {results!r}")
        ids = [str(number + 1) for number in range(len(results))]
        lease = {"id": context.task_id, "replay": NEWEST.version, "match_steps": "number"}
        self.context, self.replay = context, Replay(Journal(), lease)
        self.workflow = Workflow(context, self, engine=None, depends_on=ids)
        self._results = results
        for step, result in zip(self.workflow.dependencies, results, strict=True):
            ended = result if isinstance(result, Exception) else Completed(kept(result))
            self._save(step.name, "task", ended)
        self._signals = _by_name(context.signals)
        for name, values in self._signals.items():
            for number, value in enumerate(values, start=1):
                self._save(signal_step(name, number), "signal", Completed(kept(value)))

    def wait(self, step: Part) -> Generator[Any, None, Any]:
        yield  # Other branches run, as they do in a worker.
        for single in self._calls(step):
            with _running(single):
                ended = call_function(single)
                if isinstance(ended, Awaitable):
                    ended = yield from await_function(single, ended).__await__()
            self._save(single.name, single.kind, ended)
        return step.value

    def block(self, step: Part) -> Any:
        for single in self._calls(step):
            with _running(single):
                ended = call_function(single)
                if isinstance(ended, Awaitable):
                    ended = _on_new_loop(single, ended)
            self._save(single.name, single.kind, ended)
        return step.value

    def restart(self, checkpoint: Any) -> NoReturn:
        context, read = self.context, self.replay.read
        serialized = kept_checkpoint(context._reports.write("checkpoint", checkpoint))
        context.last_checkpoint = context._reports.read("checkpoint", serialized)
        context.signals = {name: data[read.get(name, 0) :] for name, data in self._signals.items()}
        context._workflow = BareShell(context, self._results).workflow
        context._workflow.replay.journal.restarts = self.replay.journal.restarts + 1
        raise asyncio.CancelledError

    def _calls(self, step: Part) -> Iterator[Single]:
        """Yield what must be called until *step* has ended. Then raise its error, if it has one."""
        if self.context.cancelled.reason is not None and not (step.is_settled or step.is_protected):
            self.context.cancelled.clear()
            raise asyncio.CancelledError
        while not self.replay.settle(step):
            if self.replay.failure is not None:
                raise self.replay.failure
            soonest = min(step.unended(), key=_sort_key)
            if isinstance(soonest, Signal):
                raise LookupError(  # noqa: TRY004 - No argument has a wrong type.
                    f"the handler would wait forever for {soonest.name!r}: pass its data in"
                    f" Context(signals={{{soonest.signal!r}: […]}})"
                )
            if soonest.kind == "sleep":
                self._save(soonest.name, "sleep", Completed(None))
            else:
                yield self._as_call(soonest) if soonest.kind == "task" else soonest
        if step.error is not None:
            raise step.error

    def _as_call(self, child: Single) -> Single:
        handler, task, parent = child.call[0], child.request["task"], self.context
        if not isinstance(handler, Handler):
            raise TypeError(
                f"step {child.name!r} has a Submission, which only a cluster can run: pass its"
                " handler, or use the fixture quorate_cluster"
            )
        context = Context(
            task_id=f"{parent.task_id}/{child.name}",
            type=handler.name,
            parent=parent.task_id,
            tenant=task.get("tenant", parent.tenant),
            resources=parent.resources,
            signals=parent.signals,
            on_submit=parent.on_submit,
        )
        if task.get("forward_output"):
            context.on_emit = parent.on_emit
        call = partial(handler.call, context, handler.bind(task["data"], task["argument"]))
        child.call = (as_current, (context, call), {})
        return child

    def _save(self, name: str, kind: str, ended: Ended) -> None:
        if isinstance(ended, Completed):
            outcome = {"status": "completed", "result": ended.result, "result_unset": ended.unset}
        elif isinstance(ended, Exception):
            outcome = {"status": "failed", **failure_fields(ended)}
        else:
            raise ended
        with self.workflow.lock:
            place = len(self.replay.saved) + 1
            step = {"kind": kind, "added": place, "position": place, **outcome}
            self.replay.saved[name] = Saved(step)


def _by_name(signals: Mapping[Any, Sequence[Any]]) -> dict[str, list[Any]]:
    """Return the data that a client would send, by the name of the signal."""
    sent: dict[str, list[Any]] = {}
    for signal, values in signals.items():
        if not isinstance(values, list | tuple):
            raise TypeError(f"signals[{signal!r}] must be a list of data, not {values!r}")
        for name, value in (as_sent(signal, data) for data in values):
            sent.setdefault(name, []).append(value)
    return sent


def _sort_key(step: Single | Signal) -> tuple[int, float, str]:
    """The sort key of open steps: calls first, then sleeps by their length, then signals."""
    if isinstance(step, Signal):
        return 2, 0, ""
    if step.kind == "sleep":
        return 1, step.request.get("sleep", math.inf), step.request.get("until", "")
    return 0, 0, ""


def _on_new_loop(step: Single, work: Awaitable[Any]) -> Ended:
    """Await *work* on another thread, because this one may be running an event loop."""
    variables = contextvars.copy_context()
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(lambda: variables.run(asyncio.run, await_in_task(step, work))).result()


@contextmanager
def _running(step: Single) -> Iterator[None]:
    token = running_step.set(step)
    try:
        yield
    finally:
        running_step.reset(token)

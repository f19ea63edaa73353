"""Watches what the code of a run schedules on the worker's event loop.

asyncio cannot say whether a group of tasks has anything left to do. So this module wraps two
methods of the loop and the hooks of async generators, only while it watches a run. No other module
may do that. A run is *at rest* when it has scheduled no callback for a whole turn of the loop.
"""

from __future__ import annotations

import asyncio
import contextvars
import sys
import weakref
from collections.abc import Callable
from typing import Any, Protocol

from quorate.client.current_run import current_run
from quorate.worker.steps.interpreter import compensation, task_groups
from quorate.worker.steps.interpreter.generators import Generators
from quorate.worker.steps.running.functions import running_step
from quorate.worker.steps.versions import Rules

Task = asyncio.Task[Any]

TURNS_MAX = 1_000  # How many turns of the loop a run gets to come to rest.
_PLAIN_TURNS_MAX = 3  # The same if it may use no steps, so that its timeouts stay on time.
_ASYNCIO_TIMEOUTS = ("asyncio.tasks", "asyncio.timeouts")
_SLEEP = "_set_result_unless_cancelled"  # The callback of `asyncio.sleep`.


class Listener(Protocol):
    """The steps of a run."""

    def on_timer(self, timer: Timer) -> None:
        """The time of *timer* has come. The listener must fire it, now or later."""

    def on_timer_cancelled(self, timer: Timer) -> None:
        """A timer is no longer needed."""

    def on_wait_cancelled(self, task: Task, future: asyncio.Future[Any]) -> None:
        """The *future* that a cancelled *task* waits for is done. The task has not gone on yet."""


class Timer:
    """The handle of a timer of `sleep`, `timeout`, `wait_for`, `wait` or `as_completed`."""

    handle: asyncio.TimerHandle
    is_due = False

    def __init__(
        self, run: Activity, when: float, callback: Callable[..., object], args: tuple[Any, ...]
    ) -> None:
        self.when = when
        self.is_sleep = callback.__name__ == _SLEEP
        self.task = asyncio.current_task()
        self.scope = compensation.current(with_cleanup=run.rules.protects_cleanup)
        self._run = run
        self._call = (callback, *args)
        self._variables = contextvars.copy_context()

    def __getattr__(self, name: str) -> Any:
        return getattr(self.handle, name)

    def cancel(self) -> None:
        """Do not fire."""
        if self._remove() and self._run.listener is not None:
            self._run.listener.on_timer_cancelled(self)

    def fire(self) -> None:
        """Call the callback, unless the timer has fired or is cancelled."""
        if self._remove():
            self._variables.run(*self._call)

    def on_due(self) -> None:
        """The loop's own timer has fired. The code in a timeout may be about to reach a step."""
        if self.is_sleep:
            self._report()
        else:
            # 1. A step has ended within its timeout in an earlier run.
            # 2. In a replay, the timer is due before nested branches have come to that step.
            # 3. Fired now, it would replace a result that the handler has had with a timeout.
            self._run.when_at_rest(lambda _has_rested: self._report())

    def _report(self) -> None:
        self.is_due = True
        if self._run.listener is None:
            self.fire()
        else:
            self._run.listener.on_timer(self)

    def _remove(self) -> bool:
        """Take the timer out of the loop and the run. Returns whether it was still pending."""
        self.handle.cancel()
        self._run.new_timeouts.pop(self, None)
        return self._run.timers.pop(self, False)


class Activity:
    """What one run has scheduled, apart from the functions of its steps."""

    listener: Listener | None = None
    expects_steps = False

    def __init__(
        self, loop: asyncio.AbstractEventLoop, run: object, rules: Rules, *, is_late: bool
    ) -> None:
        """Watch the code whose `current_run` is *run*, until `close`."""
        self.rules = rules
        self.is_late = is_late  # Whether the handler may have made tasks and timers before.
        self.callbacks = 0  # If this stays equal for a turn of the loop, the run is at rest.
        self.tasks: dict[Task, Task | None] = {}  # The unfinished ones, with their creators.
        self.timers: dict[Timer, bool] = {}  # An ordered set of the pending ones: all are True.
        self.new_timeouts: dict[Timer, None] = {}  # The listener takes them from here.
        self.generators: Generators | None = None  # Set once the run has begun a generator.
        self._key = id(run)
        self._wrapper = _wrappers.get(loop) or _Wrapper(loop)
        self._wrapper.runs[self._key] = self

    def when_at_rest(self, then: Callable[[bool], None], before: int = -1, turns: int = 0) -> None:
        """Call *then* with True once the run is at rest, or with False if that takes too long.

        It calls itself once a turn, with the last count of callbacks and the *turns* so far.
        """
        turns_max = TURNS_MAX if self.expects_steps or self.listener else _PLAIN_TURNS_MAX
        if self.callbacks == before or turns >= turns_max:
            then(self.callbacks == before)
        else:
            self._wrapper.call_unwatched(self.when_at_rest, then, self.callbacks, turns + 1)

    def has_missed(self, task: Task | None) -> bool:
        """Whether the caller's *task* is of this run, but has begun without the loop: eagerly."""
        return not (self.is_late or task in self.tasks) and id(current_run.get()) == self._key

    def release_timers(self) -> None:
        """Let timers fire by the clock from now on."""
        self.listener = None
        for timer in [candidate for candidate in self.timers if candidate.is_due]:
            timer.fire()

    def close(self) -> None:
        """Stop watching."""
        self.release_timers()
        if self.generators is not None:
            self._wrapper.release_generators(self, self.generators)
        if self._wrapper.runs.pop(self._key, None) and not self._wrapper.runs:
            self._wrapper.remove()


class _Wrapper:
    """The wrapped methods of one loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.runs: dict[int, Activity] = {}
        self._loop = loop
        # Each kind of loop passes all its timers through one of these two methods.
        self._is_absolute = isinstance(loop, asyncio.BaseEventLoop)
        timer = "call_at" if self._is_absolute else "call_later"
        self._soon, self._timer = loop.call_soon, getattr(loop, timer)
        self._replaced = {name: vars(loop).get(name) for name in ("call_soon", timer)}
        self._unwatched = contextvars.Context()
        vars(loop).update({"call_soon": self._call_soon, timer: self._call_timer})
        self._hooks = sys.get_asyncgen_hooks()
        self._owners: dict[int, Activity] = {}  # By the id of a generator.
        sys.set_asyncgen_hooks(self._on_first_iteration, self._on_abandoned)
        _wrappers[loop] = self

    def remove(self) -> None:
        del _wrappers[self._loop]
        if sys.get_asyncgen_hooks().finalizer == self._on_abandoned:
            sys.set_asyncgen_hooks(*self._hooks)
        for name, replaced in self._replaced.items():
            delattr(self._loop, name)
            if replaced is not None:
                setattr(self._loop, name, replaced)

    def call_unwatched(self, callback: Callable[..., None], *args: Any) -> None:
        self._soon(callback, *args, context=self._unwatched)

    def release_generators(self, run: Activity, generators: Generators) -> None:
        self._owners = {key: owner for key, owner in self._owners.items() if owner is not run}
        while generators.collected:
            self._on_abandoned(generators.collected.pop())

    def _on_first_iteration(self, generator: Any) -> None:
        if self._hooks.firstiter is not None:
            self._hooks.firstiter(generator)
        self._owners.pop(id(generator), None)
        run = self._current()
        # `async with` always finishes the generator of a context manager.
        is_managed = sys._getframe(1).f_globals.get("__name__") == "contextlib"
        if run is not None and run.rules.closes_generators and not is_managed:
            run.generators = run.generators or Generators(run.tasks)
            run.generators.begun[id(generator)] = weakref.ref(generator), asyncio.current_task()
            self._owners[id(generator)] = run

    def _on_abandoned(self, generator: Any) -> None:
        run = self._owners.pop(id(generator), None)
        if run is None or run.generators is None or run.listener is None:
            if self._hooks.finalizer is not None:
                self._hooks.finalizer(generator)
        elif run is self._current() and asyncio._get_running_loop() is self._loop:
            run.generators.close(generator, contextvars.copy_context())
        else:
            # 1. The garbage collector frees a generator while other code is running.
            # 2. A replay would free it at another moment, and order its steps differently.
            # 3. So it is closed only when the handler has ended.
            run.generators.collected.append(generator)

    def _current(self) -> Activity | None:
        """The watched run whose code is calling. The function of a step does not count."""
        return self.runs.get(id(current_run.get())) if running_step.get() is None else None

    def _call_soon(
        self, callback: Any, *args: Any, context: contextvars.Context | None = None
    ) -> object:
        """Replaces `loop.call_soon`: counts each run's callbacks, and follows its asyncio tasks."""
        if context is None:  # The callback belongs to the caller.
            if (run := self._current()) is not None:
                run.callbacks += 1
                # 1. A timeout is over when its block begins, for example after a long pause.
                # 2. asyncio fires it with `call_soon`, so no sleep would be saved for it.
                # 3. The next run might not time out. So it becomes a timer like the others.
                is_timeout = type(getattr(callback, "__self__", None)) is asyncio.Timeout
                if is_timeout and run.rules.saves_past_timeouts:
                    return self._call_timer(self._loop.time() if self._is_absolute else 0, callback)
        elif (
            current_run in context
            and running_step not in context
            and (run := self.runs.get(id(context[current_run])))
        ):
            run.callbacks += 1
            if isinstance(task := getattr(callback, "__self__", None), asyncio.Task):
                # A task's own step has no arguments. Its wakeup gets the future that it awaited.
                if not args:
                    self._note_task(run, task, context)
                elif task.cancelling() and run.listener and asyncio.isfuture(args[0]):
                    run.listener.on_wait_cancelled(task, args[0])
            elif task_groups.IS_NEEDED and isinstance(task, asyncio.TaskGroup):
                is_of_workflow = run.listener is not None and run.rules.ends_group_cancel
                if is_of_workflow and callback.__name__ == "_on_task_done":
                    callback, args = task_groups.on_member_done, (callback, *args)
        return self._soon(callback, *args, context=context)

    def _note_task(self, run: Activity, task: Task, variables: contextvars.Context) -> None:
        """If *task* is new, record its creator, and give it the creator's compensation scope."""
        creator = asyncio.current_task(self._loop)
        if task is not creator and task not in run.tasks:
            run.tasks[task] = creator
            task.add_done_callback(run.tasks.pop, context=self._unwatched)
            compensation.pass_on(variables, with_cleanup=run.rules.protects_cleanup)

    def _call_timer(
        self, time: float, callback: Any, *args: Any, context: contextvars.Context | None = None
    ) -> object:
        """Replaces `call_at` or `call_later`: wraps a run's asyncio timers in a `Timer`."""
        run = self._current()
        is_of_asyncio = run is not None and (
            getattr(callback, "__module__", None) in _ASYNCIO_TIMEOUTS
            or getattr(callback, "__name__", None) == _SLEEP
        )
        if run is None or not is_of_asyncio:
            return self._timer(time, callback, *args, context=context)
        timer = Timer(run, time if self._is_absolute else self._loop.time() + time, callback, args)
        timer.handle = self._timer(time, timer.on_due, context=self._unwatched)
        run.timers[timer] = True
        if not timer.is_sleep:
            run.new_timeouts[timer] = None
        return timer


_wrappers: dict[asyncio.AbstractEventLoop, _Wrapper] = {}

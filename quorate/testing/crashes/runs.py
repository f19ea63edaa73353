"""Watches the runs of a crash test's handlers, and injects a fault where the `Trial` wants one.

A crashed run is cut off in three places: its steps end, its clients refuse all calls, and its
context reports nothing. When it has unwound, the worker gives the task back.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import inspect
import sys
import traceback
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextvars import ContextVar
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, NoReturn, cast

from quorate.base.system.clocks import monotonic_seconds
from quorate.base.values.step_values import CLEANUP, base_of
from quorate.client.current_run import pooled_origin
from quorate.client.locks import LOCK_WAIT
from quorate.testing.crashes.holdings import Holdings
from quorate.testing.crashes.points import Call, Fault, Line, Moment, Untried
from quorate.testing.crashes.statements import OBSERVER
from quorate.testing.history import USUAL_ATTEMPTS
from quorate.testing.node import Node
from quorate.worker.context import Context, GiveUp, ignore
from quorate.worker.executor import ENDED
from quorate.worker.outcomes import GivenBack
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.interpreter import compensation
from quorate.worker.steps.kinds import Part, Single, Wait
from quorate.worker.steps.running.engine import Engine
from quorate.worker.steps.running.functions import running_step
from quorate.worker.steps.running.waiters import Waiter

if TYPE_CHECKING:
    from quorate.testing.crashes.trial import Trial

UNWIND_SECONDS = 2.0  # After this time, a crashed async handler that has not ended is cancelled.
POLLS_MAX = 3  # A run that asks this often for a key of the store is polling it.
POLLING_SECONDS = 2.0  # If it only reads the key, it must also have gone on for this long.

# True in code that has no points, such as imports and log handlers.
is_paused: ContextVar[bool] = ContextVar("quorate.is_paused", default=False)
_run: ContextVar[WatchedRun | None] = ContextVar("quorate.crash_test_run", default=None)
# The step whose function is being called, as opposed to the worker's code around that call.
_called: ContextVar[Single | None] = ContextVar("quorate.called_step", default=None)
_last_line: ContextVar[Line | None] = ContextVar("quorate.last_line", default=None)


class WorkerDied(BaseException):
    """Unwinds a run at the point of its crash. `except Exception` does not catch it."""


class AnswerLost(ConnectionError):
    """A step's function or a child has had its effect, but its caller must not learn that."""


class LastAnswerLost(AnswerLost, GiveUp):
    """Fails a step that would pause, as `quorate resume --fail` does, to try the compensations."""


def watch(trial: Trial, node: Node, context: Context) -> Iterator[None]:
    """The middleware of a crash test. It must be outside the program's, which may commit."""
    run = WatchedRun(trial, node, context)
    trial.runs[context.task_id] = run
    _run.set(None)  # After the block the worker logs, which may call the project's code.
    try:
        with setting(_run, run), run.calling(None):
            yield
        run.on_end(None)
    except BaseException:
        if not run.is_dead:
            raise
    if run.is_dead:
        for action in run.after_crash:
            action()
        gc.collect()  # This closes the connections that only the run had, as a kill does.
        node.skip_lease()
        raise GivenBack("its worker has died in a crash test")


def on_line(trial: Trial, path: str, number: int, moment: Moment, call: Call | None) -> None:
    """The project's code comes to a statement, to the end of a block, or back from a *call*."""
    if (run := current(trial)) is not None and (short_path := run.trial.sources.short_path(path)):
        run.on_line(Line(path, short_path, number), moment, call)


def on_use(trial: Trial, receiver: object, method: str) -> object:
    """The project's code looks up a *method* that locks or connections have."""
    return receiver if (run := current(trial)) is None else run.holdings.watch(receiver, method)


def on_effect(trial: Trial, moment: Moment) -> None:
    """A library has an effect, such as a commit."""
    if (run := current(trial)) is not None and (line := nearest_line(trial)) is not None:
        run.on_line(line, moment)


def nearest_line(trial: Trial) -> Line | None:
    """The project's line to which a library's effect belongs. Those of fakes have none."""
    sources = trial.sources
    for frame, number in traceback.walk_stack(sys._getframe()):
        path = frame.f_code.co_filename
        # In the test's file, only instrumented functions count as the project's code.
        is_of_test = path == sources.test_file and OBSERVER not in frame.f_code.co_names
        if (short_path := sources.short_path(path)) and not is_of_test:
            return Line(path, short_path, number)
        if is_of_test or path in sources.fakes:
            return None
    return _last_line.get()


def check_call(trial: Trial, name: str, body: Mapping[str, Any]) -> None:
    """A client is about to call the cluster."""
    if (run := current(trial)) is not None:
        run.on_call(name, body)


def current(trial: Trial) -> WatchedRun | None:
    """The caller's run. A job of a thread pool has no context variables, but knows its task."""
    if is_paused.get():
        return None
    return _run.get() or trial.runs.get((pooled_origin.get() or {}).get("origin", ""))


class WatchedRun:
    """One run of a handler, with all threads and asyncio tasks that have its context variables."""

    def __init__(self, trial: Trial, node: Node, context: Context) -> None:
        self.trial = trial
        self.is_dead = False
        self.watched: set[str] = set()  # The steps whose functions are wrapped.
        self.after_crash: list[Callable[[], object]] = []  # Simulates what follows a real kill.
        self.holdings = Holdings()
        self.node = node
        self._context = context
        self._root = asyncio.current_task() if asyncio._get_running_loop() else None
        # For each bucket and key, the ids of the run's puts that have a ttl.
        self._puts: dict[tuple[str, str], list[str]] = defaultdict(list)
        self._poll_times: dict[tuple[str, str], list[float]] = defaultdict(list)
        self._unsaved: Fault | None = None  # The crash that is due, because a checkpoint was lost.
        context.on_checkpoint = partial(self._on_checkpoint, context.on_checkpoint)

    def on_line(self, line: Line, moment: Moment, call: Call | None = None) -> None:
        """Crash if this is the trial's point. After a crash, stop code that is still running."""
        if moment is Moment.EXIT:
            if self.is_dead:
                self.trial.untried.add((Untried.EXIT, line))
            return
        if moment is Moment.LAMBDA:
            self.trial.untried.add((Untried.LAMBDA, line))
            return
        step = running_step.get()
        if step is not None and step is not _called.get() and step.name in self.watched:
            return  # The worker converts a step's result or logs, and cannot unwind from here.
        if self.is_dead:
            self._on_line_after_crash(line, moment)
            return
        if moment in (Moment.FINALLY, Moment.CLEANUP):
            # A crash inside the block would keep the test's locks taken, unless it is skipped.
            is_point = (moment is Moment.CLEANUP) == self.trial.skip_cleanup
            if not is_point or not isinstance(sys.exception(), Exception | None):
                return
            moment = Moment.STATEMENT
        last = _last_line.get()
        if moment is Moment.STATEMENT:
            _last_line.set(line)
        if self._context.is_replaying:  # An earlier run has had this point.
            return
        where = call or moment
        if self.trial.is_at(f"{line}{where.suffix}"):
            inside = f"task {self._context.type!r}" if step is None else _describe(step)
            self._die(Fault(f"the worker died in the {inside}, {where.words} {line}", last, line))

    def _on_line_after_crash(self, line: Line, moment: Moment) -> None:
        """Stop a dead run's code. Cleanup may run, and is noted, unless the trial skips it."""
        error = sys.exception()
        is_cleanup = error is not None or moment is Moment.CLEANUP
        if self.trial.skip_cleanup:
            self.holdings.free_locks()  # Another thread of the run may wait for one.
            if is_cleanup:
                self.trial.skipped.add(line)
        if self.trial.skip_cleanup or not is_cleanup:
            raise error if isinstance(error, GeneratorExit) else WorkerDied
        if moment in (Moment.STATEMENT, Moment.CLEANUP):
            self.trial.untried.add((Untried.CLEANUP, line))

    def on_call(self, name: str, body: Mapping[str, Any]) -> None:
        """Refuse the call of a dead run. For a live run, skip the wait for a dead run's lock."""
        if self.is_dead:
            raise WorkerDied
        if name == "put_key" and body.get("ttl") is not None:
            self._puts[body["bucket"], body["key"]].append(body["id"])
        dead = self.trial.dead
        if dead is None or name not in ("put_key", "read_keys", LOCK_WAIT):
            return
        # `read_keys` names several keys, each with a version. The other calls name one, without.
        for key, version in (body.get("keys") or {body.get("key"): 0}).items():
            if (held := (body["bucket"], key)) not in dead._puts:
                continue
            if name == LOCK_WAIT:
                if self.node.outlasts(*held, dead._puts[held], body["seconds"]):
                    raise TimeoutError(f"timed out waiting for the lock {key!r} of a crashed run")
            elif (version and body.get("wait")) or self.count_poll(held, is_put=name == "put_key"):
                # This run waits for the dead run's key to go, as only its ttl can make it do.
                self.node.expire(*held, dead._puts[held])

    def count_poll(self, key: tuple[str, str], *, is_put: bool) -> bool:
        """Record a request for *key*, and return whether the run is now polling that key."""
        times = self._poll_times[key]
        times.append(monotonic_seconds())
        return len(times) >= POLLS_MAX and (is_put or times[-1] - times[0] >= POLLING_SECONDS)

    def _on_checkpoint(self, save: Callable[[Any], None], value: Any) -> None:
        """A checkpoint is saved in the background, so the work after it may run without it."""
        if self._unsaved is not None:
            self._die(self._unsaved)
        if not self.trial.is_at(f"checkpoint:{self._context.type}"):
            save(value)
            return
        what = "the worker died after this checkpoint, which had not reached the cluster yet"
        self._unsaved = Fault(what, _last_line.get())

    def on_wait(self, waiter: Waiter) -> None:
        """The steps of a wait are about to start."""
        task_id = self._context.task_id
        for step in list(waiter.step.unended()):
            if waiter.variables.copy().run(_undoes, step):
                self.trial.compensating.add(task_id)
            if step.name.startswith("timeout:"):  # The signal's own step is the point.
                continue
            is_new = self.trial.cancels and self.trial.is_new(task_id, step.name)
            if is_new and self.trial.is_at(f"cancel:{base_of(step.name)}"):
                what = f"the workflow was cancelled before the {_describe(step)}"
                self._cancel(Fault(what, waiter.variables.get(_last_line)))
                cast("Engine", self._context._engine).notify("cancel")

    @contextlib.contextmanager
    def calling(self, step: Single | None) -> Iterator[None]:
        """Enclose a call of *step*'s function, or of the handler. If it returns, call `on_end`."""
        self._refuse_if_dead()
        name = None if step is None else base_of(step.name)
        watching = self.trial.watching(self._context.type, name)
        try:
            with setting(_called, running_step.get()), watching:
                yield
        except Exception:
            self.on_end(step, has_returned=False)
            raise
        except BaseException as error:
            if self.is_dead:
                traceback.clear_frames(error.__traceback__)  # Free its locals, as a kill does.
            raise
        finally:
            if self.is_dead:
                self._stop_steps()
            if step is None or not asyncio._get_running_loop():  # Async steps share their thread.
                self.leave_thread()

    def leave_thread(self) -> None:
        """The run's code on this thread has ended. If it is dead, free what a kill would free."""
        with setting(is_paused, True):
            self.holdings.leave_connections(is_dead=self.is_dead)
        if self.is_dead:
            self.holdings.free_locks()

    def on_end(self, step: Single | None, *, has_returned: bool = True) -> None:
        """The function of *step*, or else the handler, has ended. That is not saved yet."""
        context, trial, last = self._context, self.trial, _last_line.get()
        if self._unsaved is not None and not self.is_dead:
            self._stop_steps()
            self._die(self._unsaved)
        if self.is_dead or context.cancelled.reason not in (None, "cancelled"):
            return
        name = context.type if step is None else base_of(step.name)
        description = f"task {name!r}" if step is None else _describe(step)
        if trial.is_at(f"task:{name}" if step is None else f"step:{name}"):
            what = f"the worker died after the {description} had ended, before that was saved"
            self._stop_steps()
            self._die(Fault(what, last))
        is_plain_child = context.parent is not None and context._workflow is None
        if not has_returned or (step is None and not is_plain_child):
            return
        if trial.cancels and trial.is_at(f"cancel:{name}:end"):
            self._cancel(Fault(f"the workflow was cancelled while the {description} ran", last))
        # Nothing can undo a compensation, so no handler could pass if one failed for good.
        undoes = context.parent in trial.compensating or (step is not None and _undoes(step))
        if trial.lost_answers and not undoes:
            attempts = (context.task_id, None if step is None else step.name)
            self._drop_result(attempts, name, description)

    def _drop_result(self, attempts: object, name: str, description: str) -> None:
        """From the trial's point on, fail each attempt of the step or child *attempts*."""
        if self.trial.is_at(f"lost:{name}"):
            what = f"the {description} had its effect and then raised, in every attempt"
            self.trial.fault, self.trial.losing = Fault(what, _last_line.get()), attempts
        if self.trial.losing == attempts:
            lost = AnswerLost if self._context.attempt < USUAL_ATTEMPTS else LastAnswerLost
            raise lost(f"a crash test has dropped the answer of the {description}")

    def _cancel(self, fault: Fault) -> None:
        self.trial.fault = fault
        self.node.cancel(self._context.task_id)

    def _die(self, fault: Fault) -> NoReturn:
        """Crash the run: cut it off from the cluster, and start to unwind it."""
        self.is_dead = self.trial.has_crashed = True
        self.trial.dead, self.trial.fault = self, fault
        context = self._context
        context.on_progress = context.on_checkpoint = context.on_emit = ignore
        context._source = ENDED
        if self.trial.skip_cleanup:
            self.holdings.free_locks()
        # Inside a step, this would cancel its async function, and so interrupt its rollback.
        if running_step.get() is None:
            self._stop_steps()
        if self._root is not None:  # It may wait for ever for another asyncio task of the run.
            loop = self._root.get_loop()
            loop.call_soon_threadsafe(partial(loop.call_later, UNWIND_SECONDS, self._root.cancel))
        raise WorkerDied

    def _refuse_if_dead(self) -> None:
        if self.is_dead:
            self._stop_steps()
            raise WorkerDied

    def _stop_steps(self) -> None:
        if self._context._workflow is not None:
            cast("Engine", self._context._engine).notify("stop")


class WatchedReplay(Replay):
    """A replay that reports a workflow's waits and step functions to its `WatchedRun`."""

    def start(self, wait: Wait) -> None:
        """Start the steps of a wait, unless the workflow is cancelled here."""
        waiter = cast("Waiter", wait)
        if (run := waiter.variables.get(_run)) is not None:
            run.on_wait(waiter)
        super().start(wait)

    def run_next(self) -> None:
        """Note that the next function is running, and wrap it before its first attempt."""
        step, wait = self.to_run[0]
        run = cast("Waiter", wait).variables.get(_run)
        if run is not None and step.name not in run.watched:
            run.watched.add(step.name)
            step.wrap = partial(_watched, run, step)
        super().run_next()


def _undoes(step: Part) -> bool:
    """Whether the caller's *step* compensates or cleans up. A shielded one is only saved so."""
    if step.compensates == CLEANUP:
        return not compensation.current().is_shielded
    return bool(step.compensates)


def _watched(run: WatchedRun, step: Single, function: Callable[..., Any]) -> Callable[..., Any]:
    async def finish(start: Callable[[], Awaitable[Any]]) -> Any:
        with run.calling(step):
            result = await start()
        run.on_end(step)
        return result

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        return await finish(partial(function, *args, **kwargs))

    def call(*args: Any, **kwargs: Any) -> Any:
        with run.calling(step):
            result = function(*args, **kwargs)
        if inspect.isawaitable(result):
            return finish(lambda: result)
        run.on_end(step)
        return result

    wrapper = call_async if inspect.iscoroutinefunction(function) else call
    return wraps(function, updated=())(wrapper)


@contextlib.contextmanager
def setting(variable: ContextVar[Any], value: object) -> Iterator[None]:
    """Give *variable* a value within a block."""
    token = variable.set(value)
    try:
        yield
    finally:
        with contextlib.suppress(ValueError):  # The collector ends the block, in another context.
            variable.reset(token)


def _describe(step: Any) -> str:
    name = base_of(step.name)
    return f"step {name!r}" if isinstance(step, Single) else f"wait for the signal {step.signal!r}"

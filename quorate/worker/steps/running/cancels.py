"""Decides what the cancellation of an asyncio task does to its steps, in an async handler.

1. A `TaskGroup` or a timeout cancels an asyncio task. Its wait only joins `requested`.
2. At the next rest, `take_requested` cancels the wait, unless it is part of a compensation.
3. A spared task is `owed` its cancellation: `repeat_owed` repeats it after the compensation.

A handler that fails for good is treated like a cancelled task. Nothing is saved for that, because
each replay fails at the same position. Once no compensation is running, the outermost asyncio tasks
around the waits are cancelled, and the run goes on until they have ended. Cancelling a child's step
only asks the child to stop, and new compensations wait for that.
"""

from __future__ import annotations

import asyncio
from collections.abc import Set
from types import FrameType
from typing import cast

from quorate.base.values.step_values import CLEANUP, base_of
from quorate.worker.steps.core.replay import Replay
from quorate.worker.steps.interpreter import blocks, compensation
from quorate.worker.steps.interpreter.activity import Activity, Task
from quorate.worker.steps.kinds import Part, Single, Wait
from quorate.worker.steps.running.waiters import OrderedWaiter, Waiter


class Cancels:
    """The cancelled branches of one run."""

    has_begun = False  # Whether any wait was cancelled.
    _group: tuple[Task, list[Task]] | None = None  # The root and its tasks, if in a `TaskGroup`.
    timed_out: compensation.Scope | None = None  # The scope of a timeout that has just fired.

    def __init__(self, replay: Replay, activity: Activity) -> None:
        self.requested: list[OrderedWaiter] = []  # Their asyncio tasks were cancelled.
        self.owed: dict[Task, None] = {}  # They were cancelled during a compensation.
        self._replay = replay
        self._activity = activity
        self._left: list[Single] = []  # Children that go on, although their waits were cancelled.
        self._just_left: list[Single] = []  # Those that no ordinary wait has followed.
        # Once a cancellation was shown: whether it has reached each asyncio task.
        self._has_reached: dict[object, bool] = {}

    @property
    def is_from_inside(self) -> bool:
        """Whether a compensation's own timeout has just fired."""
        return self.timed_out is not None and self.timed_out.is_protected

    def show(self, waiters: list[Waiter], root: Task) -> None:
        """Note that the task's cancellation, or the handler's failure, hits all *waiters*."""
        self.has_begun = True
        self._has_reached = dict.fromkeys(self._activity.tasks, False)
        self._has_reached |= {waiter.owner: True for waiter in waiters}
        # 1. The task is cancelled inside `asyncio.timeout`, and the handler compensates there.
        # 2. The timeout fires meanwhile, and turns the `CancelledError` into `TimeoutError`.
        # 3. A handler that catches that would go on as if nobody had cancelled the task.
        if self._replay.rules.keeps_cancel:
            timeouts = [timer for timer in self._activity.timers if not timer.is_sleep]
            for timer in timeouts:
                timer.cancel()
            if _is_in_group(root):
                creators = self._activity.tasks
                self._group = root, [task for task, creator in creators.items() if creator is root]

    def cancel_branches(self, branches: Set[object]) -> None:
        """Cancel the children of all waits, and the outermost asyncio tasks around *branches*.

        `gather` and `TaskGroup` pass that on. Other asyncio tasks may belong to a library.
        """
        for wait in self._replay.waits:
            for child in _children_of(wait.step):
                self._replay.cancel(child)
        creators, outermost = self._activity.tasks, set()
        for task in (task for task in creators if task in branches):
            outer = task
            while (creator := creators[outer]) is not None and creator in creators:
                outer = creator
            outermost.add(outer)
        for task in [task for task in creators if task in outermost]:
            task.cancel()

    def admit(self, waiter: Waiter) -> None:
        """Note a new wait. It is cancelled if the task's cancellation has missed its branch."""
        if self._has_reached:
            waiter.is_cancelled = self._has_missed(waiter) or self._has_group_dropped(waiter)
        if self._just_left and not waiter.is_cancelled:
            self._stop_left_children(waiter.step)
        if self._left and waiter.step.is_protected and waiter.step.undoes:
            self._warn_of_left_children(waiter.step)

    def take_requested(self) -> list[OrderedWaiter]:
        """The waits to cancel now. They are sorted, as `TaskGroup` uses a random order."""
        replay = self._replay
        requested = sorted(self.requested, key=lambda waiter: waiter.rank)
        self.requested = []
        cancelled = [wait for wait in requested if wait in replay.waits and not self._spares(wait)]
        cut = (wait for wait in cancelled if self._is_from_outside(wait) and not wait.is_cancelled)
        replay.warn_of_cut_compensations("the cancellation of its branch", cut)
        for waiter in cancelled:
            self.has_begun = True
            self._left += [step for step in waiter.step.singles() if step.kind == "task"]
            if replay.rules.awaits_children:
                self._just_left += _children_of(waiter.step)
        return cancelled

    def missed(self, waiters: list[Waiter]) -> list[Waiter]:
        """The cancelled *waiters* to which no other branch has passed the task's cancellation.

        If the asyncio task of one is being cancelled already, this cancels it once more.
        """
        missed = sorted((wait for wait in waiters if wait.is_cancelled), key=lambda wait: wait.rank)
        if not self._replay.rules.keeps_cancel:
            return missed
        for owner in (wait.owner for wait in missed):
            if isinstance(owner, asyncio.Task) and owner.cancelling():
                owner.cancel()  # A timeout that has fired must see that the cancel is not its own.
        return missed

    def repeat_owed(self, waiters: list[Waiter]) -> bool:
        """Cancel the spared asyncio tasks again that have come to the end of their compensation."""
        if not self.owed:
            return False
        protected = [waiter for waiter in waiters if waiter.step.is_protected]
        spared: set[object] = {waiter.owner for waiter in protected}
        spared.update(waiter.scope.task for waiter in protected if type(waiter) is OrderedWaiter)
        due = [task for task in self.owed if task not in spared]
        for task in due:
            del self.owed[task]
            if task.cancelling() and not task.done():
                # A timeout raises `TimeoutError` only if its cancel is the only one that counts.
                task.uncancel()
                task.cancel()
        return bool(due)

    def warn_of_cut_except(self, cause: str, task: Task) -> None:
        """Warn if *cause* ends an asyncio task that is in an `except` block, but at no step."""
        frames = blocks.of_task(task)
        user_frames = (frame for frame in frames if not _module(frame).startswith("asyncio."))
        if not _is_in_group(task) and (frame := blocks.handling(user_frames)):
            self._replay.backlog.warn(
                f"{cause} has ended an except block of {frame.f_code.co_name}(), which did not wait"
                " directly for a step. If it compensates, move that wait into a step"
            )

    def _has_missed(self, waiter: Waiter) -> bool:
        """Whether the task's cancellation found this branch, or its creator, at no step.

        Unless the wait is a cleanup, this marks the branch as reached, so it is true only once.
        """
        # 1. A branch waits for a semaphore when the task's cancellation hits the open waits.
        # 2. The cancelled holder releases the semaphore, and the branch comes to its next step.
        # 3. New steps run by now, for compensations. So this one would run despite the cancel.
        task, has_reached = cast("Task | None", waiter.owner), self._has_reached
        while task is not None and task not in has_reached:
            task = self._activity.tasks.get(task)
        has_missed = task is not None and not (has_reached[task] or task.cancelling())
        if has_missed and any(step.compensates == CLEANUP for step in waiter.step.singles()):
            return False  # The cancellation hits the wait after the cleanup.
        has_reached[waiter.owner] = True
        return has_missed and compensation.current().error is None

    def _has_group_dropped(self, waiter: Waiter) -> bool:
        """Whether a `TaskGroup` has raised the errors of its branches in place of the cancellation.

        Since Python 3.13 it repeats such a cancellation, but the root no longer counts this one.
        Only the root's first ordinary wait is checked, after which the group is forgotten.
        """
        # 1. The task is cancelled, and the compensation of a member of the group fails.
        # 2. The handler catches that failure with `except*`, and never sees `CancelledError`.
        # 3. So its first wait outside a compensation or a cleanup is cancelled instead.
        if self._group is None or waiter.owner is not self._group[0]:
            return False
        if compensation.current(with_cleanup=True) is not compensation.OUTSIDE:
            return False
        tasks, self._group = self._group[1], None
        return any(task.done() and not task.cancelled() and task.exception() for task in tasks)

    def _is_from_outside(self, waiter: OrderedWaiter) -> bool:
        """Whether the wait is part of a compensation, which code outside it wants to cancel."""
        scope = waiter.scope
        if not scope.is_protected or scope == self.timed_out:
            return False
        return bool((scope.task or cast("Task", waiter.owner)).cancelling())

    def _spares(self, waiter: OrderedWaiter) -> bool:
        """Spare *waiter* if it compensates, and add its task to `owed`. Returns whether it did."""
        if not (waiter.step.is_protected and self._is_from_outside(waiter)):
            return False
        if waiter.scope.task is not waiter.owner:
            self._replay.backlog.warn(
                f"a compensation was cancelled while it waited for {base_of(waiter.step.name)!r}"
                " with gather or wait_for. That step finishes, but the code after it does not run:"
                " use context.all or asyncio.timeout instead"
            )
        self.owed[cast("Task", waiter.owner)] = None
        return True

    def _stop_left_children(self, step: Part) -> None:
        """Cancel abandoned children before a compensation. After a timeout they may be awaited."""
        # 1. A `TaskGroup` or a timeout cancels the waits for children, which go on running.
        # 2. A branch begins to compensate, while those children may still have their effects.
        # 3. So all of them are stopped, except those that a branch still waits for.
        left, self._just_left = self._just_left, []
        scope = compensation.current()
        if scope.compensates and not isinstance(scope.error, TimeoutError):
            others = (wait for wait in self._replay.waits if not _is_over(wait))
            steps = (step, *(wait.step for wait in others))
            awaited = {single for part in steps for single in part.singles()}
            for child in (child for child in left if child not in awaited):
                self._replay.cancel(child)

    def _warn_of_left_children(self, step: Part) -> None:
        left, self._left = self._left, []
        for child in (child for child in left if not child.is_needless):
            saved = self._replay.saved.get(child.name)
            is_unfinished = child.is_started if saved is None else saved.position is None
            if is_unfinished:
                self._replay.backlog.warn(
                    f"the compensation {base_of(step.name)!r} began while the child"
                    f" {base_of(child.name)!r} of a cancelled branch was unfinished: await that"
                    " step first, or run the children with context.all"
                )


def _is_over(wait: Wait) -> bool:
    return wait.is_cancelled or (isinstance(wait, OrderedWaiter) and wait.woken.done())


def _module(frame: FrameType) -> str:
    return frame.f_globals.get("__name__") or ""


def _is_in_group(task: Task) -> bool:
    return any(_module(frame) == "asyncio.taskgroups" for frame in blocks.of_task(task))


def _children_of(step: Part) -> list[Single]:
    """The children in *step*. A dependency has the kind "task" too, but no `call`."""
    return [part for part in step.singles() if part.kind == "task" and hasattr(part, "call")]

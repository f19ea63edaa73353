"""The user of one workflow: submits it, signals it, cuts its runs off, cancels it and retries it.

It acts only through the API. Handlers may call the plain methods from any thread.
"""

from __future__ import annotations

import asyncio
import contextvars
import random
import threading
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace

from quorate import RequestRefused, TaskEnded, TaskUnknown
from tests.worker.steps.generated.ledger import Ending, Ledger

RUNS_MAX = 1_000  # No generated workflow needs this many.
REFUSALS_MAX = 2  # After so many refused runs, the deployment is over. Each costs a backoff.


@dataclass(frozen=True)
class Plan:
    """What happens to a workflow. A *point* lies before and after each effect, and at each wait."""

    replays: bool = False  # Whether its worker is served with `replay=True`.
    cuts: tuple[int, ...] = ()  # The points at which the run loses its lease.
    cancel: int | None = None  # The point at which the user cancels it.
    retries: tuple[str, ...] = ()  # Each is "plain" or "fresh", which is from the first step.
    calls_directly: bool = False  # Whether pieces are called directly, and not as children.
    by_filter: bool = False  # Whether the user selects it by its tenant, and not by its id.
    versions: tuple[str, ...] = ("patched",)  # Each run gets one of these.
    mends: tuple[str, ...] = ()  # What an `Operator` does, in place of the retries.
    follows_advice: bool = False  # Whether it is a billing run, whose user gives the verdicts.


class User:
    def __init__(self, client, task_id, plan):
        self.task_id = task_id
        self.plan = plan
        self.ledger = Ledger(plan.replays)
        self.points = 0
        self.has_new_field = False  # Whether the argument of children has got a further field.
        self._client = client
        self._handle = client.handle(task_id)
        self._loop = asyncio.get_running_loop()
        self._lock = threading.Lock()
        self._requests = []
        self._waits = set()
        self._signals = set()
        self._dice = random.Random(task_id)

    async def follow(self, patience_seconds):
        """Wait for the end of the workflow, and retry it as planned."""
        oldest = {}
        for retry in (*self.plan.retries, None):
            status = await self._await_end(patience_seconds)
            if retry is None or status not in ("failed", "cancelled") or self.ledger.mix_ups:
                return
            steps = [each for each in await self._handle.steps() if each["kind"] != "signal"]
            before, oldest = oldest, min(steps, key=lambda each: each["added"], default={})
            first = oldest.get("name") if retry == "fresh" else None
            if first and before.get("kind") == "task" and before["name"] != first:
                return  # That child has lost its step, but a retry from *first* would resume it.
            if first:
                self.ledger.fresh_starts += 1
            self.ledger.lines.append(f"user: retries with from_step={first!r}")
            if not await self._retry(status, first):
                return

    async def _retry(self, status, first):
        """Returns False if the cluster has refused, as it does for a child that has compensated."""
        if self.plan.by_filter and first is None:
            return await self._operate(self._client.retry_tasks, status=status) > 0
        with _unless_too_late():
            await self._handle.retry(from_step=first, keep_keys=not first, signals="keep")
            return True
        return False

    async def _operate(self, action, **filters):
        """Act on the tasks of the workflow's tenant. Returns how many have changed."""
        operation_id = await action(**{"tenant": self.task_id, **filters})
        while not (operation := await self._client.operation(operation_id))["finished"]:  # noqa: ASYNC110 - It has no wait.
            await asyncio.sleep(0.002)
        return operation["done"]

    async def _await_end(self, patience_seconds):
        cancelled_after = self.ledger.cancelled_after
        ending = await self._ending(self._handle, patience_seconds)
        unseen = [self.task_id]
        while unseen:
            with suppress(TaskUnknown):  # A child may have been removed.
                handle = self._client.handle(task_id := unseen.pop())
                if task_id != self.task_id:
                    ending.descendants[task_id] = None
                    ending.descendants[task_id] = await self._ending(handle, patience_seconds)
                steps = await handle.steps()
                children = [each["task_id"] for each in steps if each.get("task_id")]
                self.ledger.parents |= dict.fromkeys(children, task_id)  # Some have never run.
                unseen += children
                shown = (f"{e['added']}-{e['position']} {e['name']} {e['status']}" for e in steps)
                self.ledger.lines += [f"user: reads {', '.join(shown)}"] * bool(steps)
            # A restart discards the steps of children that may still be compensating.
            unseen = unseen or [each.task_id for each in self.ledger.runs]
            unseen = [e for e in unseen if e != self.task_id and e not in ending.descendants]
        while self._requests:
            await asyncio.wrap_future(self._requests.pop())
        # 1. The workflow fails, while a child is still cleaning up.
        # 2. The child comes to the point of the cancel, which wakes the failed workflow.
        # 3. So the ending that was read above may not be its last.
        if self.ledger.cancelled_after != cancelled_after:
            return await self._await_end(patience_seconds)
        self.ledger.endings.append(ending)
        self.ledger.lines.append(f"user: sees {replace(ending, descendants={})}")
        return ending.status

    async def _ending(self, handle, patience_seconds):
        try:
            task = await self._ended(handle, patience_seconds)
        except TimeoutError:
            task = await handle.task()
            task = {**task, "status": f"still {task['status']}, on {task.get('blocked_on')}"}
            with _unless_too_late():
                await handle.cancel(force=True)
        return Ending(task["status"], task["error"] or "", task.get("warnings") or [])

    async def _ended(self, handle, patience_seconds):
        """Wait for as long as the workflow makes progress, so that a busy machine does no harm."""
        while True:
            events = len(self.ledger.lines)
            try:
                return await handle.ended(timeout=patience_seconds)
            except TimeoutError:
                if events == len(self.ledger.lines) or len(self.ledger.runs) > RUNS_MAX:
                    raise

    def at_point(self, run, context):
        """Start what the plan has for the next point. Returns the futures of these requests."""
        with self._lock:
            point, self.points = self.points, self.points + 1
        cuts, cancels = point in self.plan.cuts, point == self.plan.cancel
        if not (cuts or cancels) or run.retries < len(self.ledger.endings):
            return []
        run.is_cut_off |= cuts
        run.has_crashed |= cuts and len(self.plan.versions) > 1
        self.ledger.is_cancelled |= cancels
        return [self._start(self._interrupt(context, cuts=cuts, cancels=cancels))]

    def at_wait(self, label, run, context):
        if label not in self._waits:
            self._waits.add(label)
            self.at_point(run, context)

    def signal(self, task_id, name, number):
        if (task_id, name, number) not in self._signals:
            self._signals.add((task_id, name, number))
            self._start(self._signal(task_id, name, number))

    def is_declined(self, call):
        return call.run.retries < call.work.refusals

    def is_down(self, _call):
        """Whether an outage or a bug makes the function raise before its effect."""
        return False

    def misreads(self, _call):
        """Whether a bug makes the function raise after its effect."""
        return False

    def child_handler(self, handler, _label):
        return handler

    def next_version(self):
        """The version of the code for a run. Nobody removes a path that a workflow has taken."""
        runs, versions = self.ledger.runs, self.plan.versions
        is_needed = "removed" in versions and any("old" in each.paths.values() for each in runs)
        is_over = is_needed or sum(each.is_refused for each in runs) >= REFUSALS_MAX
        return "patched" if is_over else self._dice.choice(versions)

    def on_mix_up(self, lease_token, error):
        """Unless other code may come, end the workflow, which would otherwise wait for that."""
        self.ledger.lines.append(f"worker: refuses {lease_token}: {error}")
        refused = sum(each.is_refused for each in self.ledger.runs)
        if len(self.plan.versions) > 1 and refused < 2 * REFUSALS_MAX + 2:
            next(each for each in self.ledger.runs if each.number == lease_token).is_refused = True
            return
        self.ledger.mix_ups.append(error)
        self._start(self._cancel(force=True))

    def _start(self, request):
        # The user is no part of the run that asks for the request.
        future = contextvars.Context().run(asyncio.run_coroutine_threadsafe, request, self._loop)
        self._requests.append(future)
        return future

    async def _interrupt(self, context, *, cuts, cancels):
        requests = [self._cancel()] if cancels else []
        await asyncio.gather(*requests, *([self._release(context)] if cuts else []))

    async def _release(self, context):
        self.ledger.lines.append(f"user: cuts {context.lease_token} off")
        lease = {"id": context.task_id, "lease_token": context.lease_token}
        with _unless_too_late():
            if len(self.plan.versions) > 1:  # Other code must learn that a run has begun.
                await self._client.call("fail", {**lease, "error": "crashed", "crashed": True})
            else:
                await self._client.call("release", lease)

    async def _cancel(self, *, force=False):
        self.ledger.lines.append(f"user: cancels with {force=}")
        retries = len(self.ledger.endings)
        with _unless_too_late():
            if self.plan.by_filter and not force:
                await self._operate(self._client.cancel_tasks)
            else:
                await self._handle.cancel(force=force)
            self.ledger.cancelled_after = retries
            self.ledger.lines.append("user: has cancelled")

    async def _signal(self, task_id, name, number):
        try:
            await self._client.signal(task_id, name, f"{name}/{number}")
        except TaskEnded:
            self._signals.discard((task_id, name, number))


@contextmanager
def _unless_too_late():
    try:
        yield
    except RequestRefused as error:
        if error.status != 409:
            raise

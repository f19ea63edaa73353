"""The user of one workflow: submits it, signals it, cuts its runs off, cancels it and retries it.

It acts only through the API. Handlers may call the plain methods from any thread.
"""

from __future__ import annotations

import asyncio
import threading
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from quorate import RequestRefused, TaskEnded
from tests.node.worker.steps.generated.ledger import Ending, Ledger

RUNS_MAX = 1_000  # No generated workflow needs this many.


@dataclass(frozen=True)
class Plan:
    """What happens to a workflow. A *point* lies before and after each effect, and at each wait."""

    replays: bool = False  # Whether its worker is served with `replay=True`.
    cuts: tuple[int, ...] = ()  # The points at which the run loses its lease.
    cancel: int | None = None  # The point at which the user cancels it.
    retries: tuple[str, ...] = ()  # Each is "plain" or "fresh", which is from the first step.


class User:
    def __init__(self, client, task_id, plan):
        self.task_id = task_id
        self.plan = plan
        self.ledger = Ledger(plan.replays)
        self.points = 0
        self._client = client
        self._handle = client.handle(task_id)
        self._loop = asyncio.get_running_loop()
        self._lock = threading.Lock()
        self._requests = []
        self._waits = set()
        self._signals = set()

    async def follow(self, patience_seconds):
        """Wait for the end of the workflow, and retry it as planned."""
        for retry in (*self.plan.retries, None):
            status = await self._await_end(patience_seconds)
            if retry is None or status not in ("failed", "cancelled") or self.ledger.mix_ups:
                return
            steps = [each for each in await self._handle.steps() if each["kind"] != "signal"]
            first = None
            if retry == "fresh" and steps:
                first = min(steps, key=lambda each: each["added"])["name"]
                self.ledger.fresh_starts += 1
            self.ledger.lines.append(f"user: retries with from_step={first!r}")
            await self._handle.retry(from_step=first)

    async def _await_end(self, patience_seconds):
        try:
            task = await self._ended(patience_seconds)
            for step in await self._handle.steps():
                if step.get("task_id") and step["status"] != "completed":
                    with suppress(RequestRefused):  # The child may have been removed.
                        await self._client.handle(step["task_id"]).ended(timeout=patience_seconds)
        except TimeoutError:
            task = await self._handle.task()
            task = {**task, "status": f"still {task['status']}, on {task.get('blocked_on')}"}
            await self._cancel(force=True)
        while self._requests:
            await asyncio.wrap_future(self._requests.pop())
        ending = Ending(task["status"], task["error"] or "", task.get("warnings") or [])
        self.ledger.endings.append(ending)
        self.ledger.lines.append(f"user: sees {ending}")
        return ending.status

    async def _ended(self, patience_seconds):
        """Wait for as long as the workflow makes progress, so that a busy machine does no harm."""
        while True:
            events = len(self.ledger.lines)
            try:
                return await self._handle.ended(timeout=patience_seconds)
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
        self.ledger.is_cancelled |= cancels
        return [self._start(self._interrupt(context, cuts=cuts, cancels=cancels))]

    def at_wait(self, label, run, context):
        if label not in self._waits:
            self._waits.add(label)
            self.at_point(run, context)

    def signal(self, name, number):
        if (name, number) not in self._signals:
            self._signals.add((name, number))
            self._start(self._signal(name, number))

    def on_mix_up(self, error):
        """End the workflow, which would otherwise wait for a worker with other code."""
        self.ledger.mix_ups.append(error)
        self._start(self._cancel(force=True))

    def _start(self, request):
        future = asyncio.run_coroutine_threadsafe(request, self._loop)
        self._requests.append(future)
        return future

    async def _interrupt(self, context, *, cuts, cancels):
        requests = [self._cancel()] if cancels else []
        await asyncio.gather(*requests, *([self._release(context)] if cuts else []))

    async def _release(self, context):
        self.ledger.lines.append(f"user: cuts {context.lease_token} off")
        lease = {"id": context.task_id, "lease_token": context.lease_token}
        with _unless_too_late():
            await self._client.call("release", lease)

    async def _cancel(self, *, force=False):
        self.ledger.lines.append(f"user: cancels with {force=}")
        with _unless_too_late():
            await self._handle.cancel(force=force)

    async def _signal(self, name, number):
        try:
            await self._handle.signal(name, f"{name}/{number}")
        except TaskEnded:
            self._signals.discard((name, number))


@contextmanager
def _unless_too_late():
    try:
        yield
    except RequestRefused as error:
        if error.status != 409:
            raise

"""Simulated workers that implement versions 2 to 4 of the workflow replay protocol.

These versions add the attempts of functions, compensations, patches and shields. The workers send
the same commands as the real worker, but share no code with it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from math import inf
from typing import Any, NoReturn

from quorate.base.values.frozen_texts import STOPPED
from quorate.base.values.new_task import Backoff
from quorate.base.values.step_values import (
    AFTER_FAILURE,
    CANCEL,
    CLEANUP,
    FIFTH_REPLAY,
    FIRST_REPLAY,
    FOURTH_REPLAY,
    OPEN,
    PATCH_PREFIX,
    SECOND_REPLAY,
    SIXTH_REPLAY,
    THIRD_REPLAY,
    TIMER_PREFIX,
    StepStatus,
)
from quorate.chaos.simulation.clients.padding import label_of
from quorate.chaos.simulation.hosts.clock import seeded_rng
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.tasks.commands import Fail
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewAttempt, NewStep, Suspend
from tests.workloads.workflows.programs import Kind, Wait
from tests.workloads.workflows.step_worker import Killed, RunEnded, StepWorker, WorkflowRun

OUTDATED = 0.25  # The share of workers that have only the first version. As many have the second.
CHANGED = 0.08  # The share of first children that a run gives other data.
ANNOUNCED = 0.7  # The share of ordinary functions whose beginning is saved.
TIMED = 0.08  # The share of waits before which a timeout fires in the handler's own code.
STAYED = 0.1  # The share of waits before which a run stays in its slot, past its timeout.
STAY_MS = 500  # The untimed time that it asks for.
WARNED = 0.1  # The share of requests with a warning.
ENDS = {"returns": 11, "raises": 5, "snoozes": 1, "crashes": 2, "hangs": 1}  # With their weights.
BACKOFFS = (None, Backoff(initial_ms=50), Backoff(initial_ms=900))


class AttemptWorker(StepWorker):
    """Replays each workflow by the version that its lease names, unless the worker is outdated."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._version_draw = self.rng.random()  # A low draw gives it an older version.

    async def run(self) -> None:
        share = OUTDATED / 3 if self.plan.knobs["has_trees"] else OUTDATED
        if self._version_draw < share:
            self.replay = FIRST_REPLAY
        elif self._version_draw < 2 * share:
            self.replay = SECOND_REPLAY
        elif self._version_draw < 2 * share + 0.1:
            self.replay = min(THIRD_REPLAY, self.plan.newest_replay)
        else:
            self.replay = self.plan.newest_replay
        if self.plan.newest_replay >= THIRD_REPLAY:
            self.code = seeded_rng(0, self.name).choice("uvw")
        if self.plan.knobs["has_trees"] and self.plan.step_workers > 1:
            self.slots = 8  # Otherwise few trees would end.
        await super().run()

    def new_run(self, lease: Lease) -> WorkflowRun:
        version = min(self.replay, lease.replay)
        runs = WorkflowRun, _AttemptRun, _TreeRun, _ShieldedRun, _FifthRun, _SixthRun
        return runs[version - FIRST_REPLAY](self, lease)


class _AttemptRun(WorkflowRun):
    """A run under version 2: functions have attempts and backoffs of their own."""

    _version = SECOND_REPLAY
    _is_compensating = False
    _raised: tuple[str, NewAttempt] | None = None  # The newest failed attempt of this wait.

    async def _compensate(self) -> NoReturn:
        self._is_compensating = True
        await super()._compensate()

    def _cancelled_at(self) -> float:
        return inf if self._is_compensating else super()._cancelled_at()

    async def _wait(self, label: str, wait: Wait) -> bool:
        self._raised = None
        if self._rng.random() < TIMED:
            await self._add([NewStep(f"{TIMER_PREFIX}{label}#1", sleep_ms=0)])
            if self._rng.random() < 0.5:
                await self._end(partial(Fail, *self._run))
        return await super()._wait(label, wait)

    async def _await_cancelled(self, kinds: dict[str, Kind]) -> None:
        if functions := [name for name in self._open(kinds) if kinds[name] == "function"]:
            await self._add([NewStep(name, cancel=True) for name in functions])
        await super()._await_cancelled(kinds)

    def _must_call(self, name: str) -> bool:
        step = self._copy.steps.get(name)
        return step is None or (step.status is OPEN and step.until_ms is None)

    async def _call_all(self, names: list[str], *, continues: bool) -> None:
        max_attempts = self._rng.choice((0, 0, 1, 3))  # 0 means that of the task.
        limits = NewAttempt(max_attempts=max_attempts, backoff=self._rng.choice(BACKOFFS))
        if self._is_compensating or self._is_deadly or self._rng.random() < ANNOUNCED:
            begun = [NewStep(name, attempt=self._next(name, limits)) for name in names]
            await self._add(begun, continues=continues)
        if self._is_deadly and not self._program.emits:  # Others kill the worker after saving.
            raise Killed
        ended = [await self._attempt(name, self._next(name, limits)) for name in names]
        await self._add(ended, continues=continues)

    def _next(self, name: str, limits: NewAttempt) -> NewAttempt:
        step = self._copy.steps.get(name)
        return limits._replace(number=1 if step is None else step.failed_attempts + 1)

    async def _attempt(self, name: str, attempt: NewAttempt) -> NewStep:
        """Run a function once, and return the step that reports its end. A crash ends the run."""
        outcome = await self._have_effect(name)
        (end,) = self._rng.choices([*ENDS], [*ENDS.values()])
        if end == "crashes":
            await self._end(partial(Fail, *self._run, has_crashed=True))
        if end == "hangs":
            await self._worker.rest(2 * (self._lease.timeout_ms or 1) / 1_000)
            await self._worker.beat()  # It confirms the timeout, if that has passed.
        if end in ("returns", "hangs"):
            return NewStep(name, self._worker.body(outcome))
        if end == "snoozes":
            attempt = attempt._replace(counts=False, retry_after_ms=self._rng.choice((0, 400)))
        elif attempt.number >= (attempt.max_attempts or self._lease.max_attempts):
            return NewStep(name, error=outcome, exception=self._worker.body(outcome))
        self._raised = name, attempt
        return NewStep(name, error=outcome, attempt=attempt)

    async def _suspend(self, until: tuple[tuple[str, ...], ...]) -> NoReturn:
        """Suspend, or fail the run in the name of the function that has just raised."""
        if self._raised is None or self._rng.random() < 0.3:
            await super()._suspend(until)
        name, attempt = self._raised
        await self._end(
            partial(
                Fail,
                *self._run,
                retry=not attempt.counts or self._rng.random() < 0.8,  # Middleware may give up.
                retry_after_ms=attempt.retry_after_ms,
                counts=attempt.counts,
                step=name,
                cursor=self._copy.cursor if self._rng.random() < 0.8 else None,
            )
        )

    async def _send(self, make: Callable[[str], Command[Any]]) -> None:
        warning = f"warning {self._rng.randrange(3)}"
        warnings = (warning,) if self._rng.random() < WARNED else ()
        untimed_ms = self._rng.choice((0, 0, 300))

        def with_newer_fields(tag: str) -> Command[Any]:
            command = make(tag)
            if isinstance(command, Suspend):
                seen = max((step.position or 0 for step in self._copy.steps.values()), default=0)
                return replace(command, replay=self._version, seen=seen)
            if not isinstance(command, AddSteps):
                return command
            steps = tuple(self._marked(new, command) for new in command.steps)
            extra_ms = untimed_ms if steps else STAY_MS
            return replace(
                command, steps=steps, replay=self._version, warnings=warnings, untimed_ms=extra_ms
            )

        await super()._send(with_newer_fields)

    def _marked(self, new: NewStep, _command: AddSteps) -> NewStep:
        mark = AFTER_FAILURE if self._is_compensating else None
        return new._replace(inputs=new.name, compensates=mark)


class _TreeRun(_AttemptRun):
    """A run under version 3: it adds patches and resumed children."""

    _version = THIRD_REPLAY

    async def _wait(self, label: str, wait: Wait) -> bool:
        patch = f"{PATCH_PREFIX}new"
        if self._program.has_patch and label == "do0" and patch not in self._copy.steps:
            await self._add([NewStep(patch, b"true")], continues=True)
        return await super()._wait(label, wait)

    def _proposed_ids(self, new_steps: list[NewStep]) -> tuple[str, ...]:
        keys = [self._key_of(new.name) for new in new_steps if new.task is not None]
        return tuple(f"child-{seeded_rng(0, key).getrandbits(48):x}" for key in keys)

    async def _add(self, new_steps: list[NewStep], *, continues: bool = False) -> None:
        """Add steps. A pair of children may go in two batches; `task` is an index in its batch."""
        knobs = self._worker.plan.knobs
        splits = knobs["has_trees"] and not knobs["has_mending"]
        has_two_children = [new.task for new in new_steps] == [0, 1]
        if splits and has_two_children:  # Send them in two batches.
            await self._add(new_steps[:1], continues=continues)
            new_steps, continues = [new_steps[1]._replace(task=0)], True
        elif knobs["has_mending"] and has_two_children and self._may_send_more():
            second = new_steps[1]._replace(task=0)
            await self._add_batch([second], continues=continues, has_more=True)
            continues |= second.name in self._copy.steps
        await super()._add(new_steps, continues=continues)
        children = [self._copy.steps.get(new.name) for new in new_steps if new.task is not None]
        if any(step is None or STOPPED.matches(step.error) for step in children):
            raise RunEnded  # The cluster has taken the lease, because a child cannot go on.

    def _may_send_more(self) -> bool:
        page = self._lease.steps
        return page is not None and bool(page.resumable) and self._rng.random() < 0.5

    def _seed_of(self, name: str) -> int:
        """The same seed in every run, except that a few runs give the child other data."""
        # Later children change more often, to test this rule:
        # a stop at a later child must wait for the earlier ones, which have been resumed.
        share = CHANGED * (1 if name.endswith("#1") else 4)
        is_changed = seeded_rng(self._lease.token, name).random() < share
        return seeded_rng(int(is_changed), f"{self._lease.task_id} {name}").getrandbits(32)

    def _marked(self, new: NewStep, command: AddSteps) -> NewStep:
        new = super()._marked(new, command)
        if new.task is not None:  # Like encrypted data, the padding may differ each time.
            new = new._replace(inputs=label_of(command.tasks[new.task].payload).decode())
        elif self._worker.plan.knobs["has_mending"]:
            new = new._replace(inputs=f"{new.name} {self._lease.token % 2}")
        is_cleanup = new.compensates and self._program.only_cleans_up
        return new._replace(compensates=CLEANUP) if is_cleanup else new


class _ShieldedRun(_TreeRun):
    """A run under version 4: a cancel discards no result, and does not reach a shielded wait."""

    _version = FOURTH_REPLAY
    _is_shielded = False

    async def _wait(self, label: str, wait: Wait) -> bool:
        self._is_shielded = self._program.shields and label == f"do{len(self._program.waits) - 1}"
        if self._lease.timeout_ms and self._rng.random() < STAYED:
            await self._add([])
            await self._worker.rest(self._lease.timeout_ms / 1_000)
        return await super()._wait(label, wait)

    def _cancelled_at(self) -> float:
        return inf if self._is_shielded else super()._cancelled_at()

    def _outlasts_cancel(self, kinds: dict[str, Kind]) -> bool:
        steps = [self._copy.steps.get(name) for name, kind in kinds.items() if kind != "signal"]
        is_completed = [step is not None and step.status is StepStatus.COMPLETED for step in steps]
        return is_completed.count(True) == len(kinds)

    def _ends_cancelled(self, *, has_compensated: bool) -> bool:
        return has_compensated and CANCEL in self._copy.steps

    def _marked(self, new: NewStep, command: AddSteps) -> NewStep:
        new = super()._marked(new, command)
        is_shielded = self._is_shielded and not new.name.startswith((PATCH_PREFIX, TIMER_PREFIX))
        return new._replace(compensates=CLEANUP) if is_shielded else new


class _FifthRun(_ShieldedRun):
    """A run under version 5, whose rules differ only in the worker."""

    _version = FIFTH_REPLAY


class _SixthRun(_FifthRun):
    """A run under version 6."""

    _version = SIXTH_REPLAY

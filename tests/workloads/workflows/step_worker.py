"""Simulated workers that run workflows: they replay saved steps, add new ones, and suspend."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Any, NoReturn

from quorate.base.values.new_task import forwarding_output
from quorate.base.values.step_values import (
    CANCEL,
    OPEN,
    RETRIES_FROM,
    StepCursor,
    StepPage,
    StepStatus,
    StepView,
    signal_step,
)
from quorate.chaos.checkers.evidence import FunctionCall, StepResult
from quorate.chaos.simulation.clients.worker import Worker
from quorate.chaos.simulation.history import RequestKind
from quorate.chaos.simulation.hosts.host import EPOCH_MS
from quorate.cluster.state_machine.commands import Command
from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.output.commands import Appended, Emit
from quorate.cluster.state_machine.tasks.commands import Accepted, Complete, Fail, Release
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep, Restart, Suspend
from quorate.cluster.state_machine.workflows.queries import GetSteps
from tests.workloads.workflows.programs import (
    WORKFLOW,
    Kind,
    Wait,
    new_workflow,
    program_of,
    some_limits,
)

CRASHED = 0.01  # The share of rounds in which a worker dies while it runs its tasks.
DEADLY_FROM = 13.0  # A worker that dies earlier keeps its tasks until 15 s have passed.
REPEATED = 0.15  # The share of requests that are sent again although they were acknowledged.
REPEAT_SECONDS = 0.15  # By then, the task may have a newer lease.
FAILED = 0.25  # The share of calls in which a function raises.
RELEASED = 0.05  # The share of waits before which the task is given back, as in a drain.
FUNCTION_SECONDS = (*[0.02] * 5, 0.3, 0.6)
RESULT_BYTES = (0, 300)  # Dependants share one copy of a long result.
SLEEPS_MS = (0, 100, 600, 2_000)


def step_key(task_id: str, restarts: int, discarded: Mapping[str, int], name: str) -> str:
    """The key that a worker gives the step *name*, from these fields of a `StepPage`."""
    went_back = discarded.get(RETRIES_FROM + name, discarded.get(RETRIES_FROM, 0))
    return f"{task_id} {restarts} {name} {discarded.get(name, 0)} {went_back}"


class RunEnded(Exception):
    """The run has reported its outcome, or cannot go on."""


class Killed(Exception):
    """A handler has ended its worker's session. The other runs go on, like those of a zombie."""


@dataclass(slots=True)
class _Copy:
    """A worker's copy of the steps of one task."""

    steps: dict[str, StepView] = field(default_factory=dict)
    cursor: StepCursor | None = None
    restarts: int = 0
    discarded: dict[str, int] = field(default_factory=dict)

    def take(self, page: StepPage) -> None:
        if page.after is None:
            self.steps, self.discarded = {}, dict(page.discarded)
        self.steps.update((step.name, step) for step in page.steps)
        self.cursor, self.restarts = page.next, page.restarts

    def position(self, name: str) -> float:
        """The step's place in the order of ending; infinite if it has not ended."""
        return (self.steps[name].position or inf) if name in self.steps else inf


class StepWorker(Worker):
    """Runs its tasks concurrently. It replays workflows, and completes other tasks at once."""

    runs_steps = True

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.slots = self.rng.choice((1, 2, 6))
        self.copies: dict[str, _Copy] = {}  # Of the tasks that it has suspended.

    def new_run(self, lease: Lease) -> WorkflowRun:
        """The run that replays the workflow of *lease*."""
        return WorkflowRun(self, lease)

    async def _pause(self) -> None:
        await self.rest(self.plan.pause_seconds / 2)

    async def _work(self, leases: tuple[Lease, ...]) -> bool:
        is_dying = self.rng.random() < CRASHED
        try:
            async with asyncio.timeout(self.rng.uniform(0, 0.1) if is_dying else None):
                await asyncio.gather(*map(self._finish, leases))
        except (TimeoutError, Killed):
            return False
        return not is_dying

    async def _finish(self, lease: Lease) -> None:
        if lease.type != WORKFLOW:
            await self._complete(lease)
            return
        with suppress(RunEnded):
            await self.new_run(lease).replay()


class WorkflowRun:
    """One run of a workflow's handler, from the top, by the first version of replays."""

    def __init__(self, worker: StepWorker, lease: Lease) -> None:
        self._worker, self._rng, self._lease = worker, worker.rng, lease
        self._run = lease.task_id, lease.token  # The first two arguments of its commands.
        self._program = program_of(lease.payload)
        self._copy = _Copy()
        self._read: Counter[str] = Counter()  # How many signals of each name it has read.
        self._is_cancelled = False  # Whether a wait has raised the cancellation.
        self._sent = 0  # How many values of output it has sent.
        self._to_skip = 0 if lease.steps is None else lease.steps.emitted

    async def replay(self) -> None:
        await self._load()
        for number, wait in enumerate(self._program.waits):
            await self._emit(None)
            if not await self._wait(f"do{number}", wait):
                await self._compensate()
        if self._copy.restarts < self._program.restarts:
            read = tuple(self._read.items())
            await self._end(lambda tag: Restart(*self._run, self._worker.body(tag), read=read))
        size = self._rng.choice(RESULT_BYTES)
        await self._end(lambda tag: Complete(*self._run, self._worker.body(tag).ljust(size)))

    async def _compensate(self) -> NoReturn:
        await self._emit(None)
        waits = enumerate(self._program.compensation)
        outcomes = [await self._wait(f"undo{number}", wait) for number, wait in waits]
        is_cancelled = self._ends_cancelled(has_compensated=all(outcomes))
        await self._end(partial(Fail, *self._run, retry=False, is_cancelled=is_cancelled))

    def _ends_cancelled(self, *, has_compensated: bool) -> bool:  # noqa: ARG002 - For version 4.
        return self._is_cancelled

    async def _wait(self, label: str, wait: Wait) -> bool:
        """Start the missing steps, and suspend unless the wait is over. False if it raises."""
        copy = self._copy
        signal = signal_step(wait.signal, self._read[wait.signal] + 1)
        kinds = {
            signal if kind == "signal" else f"{label}-{kind}#{number}": kind
            for number, kind in enumerate(wait.kinds, start=1)
        }
        # The step that ends the wait: the first to end in a race, and otherwise the last.
        deciding = partial(min if wait.is_race else max, kinds, key=copy.position)
        is_undecided = copy.position(deciding()) == inf
        if is_undecided and self._cancelled_at() == inf:
            await self._start(kinds)
        last = deciding()  # `_start` may have ended steps.
        if self._cancelled_at() < copy.position(last) and not self._outlasts_cancel(kinds):
            await self._await_cancelled(kinds)
            self._is_cancelled = True
            return False
        if copy.position(last) == inf:
            await self._suspend(
                tuple((name,) for name in kinds) if wait.is_race else (tuple(kinds),)
            )
        if losers := self._open(kinds):
            await self._add([NewStep(name, cancel=True) for name in losers])
        # Even adding 0 makes `Restart.read` list the name.
        self._read[wait.signal] += 1 if last == signal else 0
        return self._use([copy.steps[name] for name in ([last] if wait.is_race else kinds)])

    def _outlasts_cancel(self, _kinds: dict[str, Kind]) -> bool:
        """Whether a wait returns its results although they have come after the cancel."""
        return False

    async def _await_cancelled(self, kinds: dict[str, Kind]) -> None:
        if children := self._open(kinds):
            await self._suspend((children,))

    def _cancelled_at(self) -> float:
        """The position of the cancellation; infinite if there is none, or it was already raised."""
        return inf if self._is_cancelled else self._copy.position(CANCEL)

    def _open(self, names: dict[str, Kind]) -> tuple[str, ...]:
        steps = self._copy.steps
        return tuple(name for name in names if name in steps and steps[name].status is OPEN)

    def _use(self, steps: list[StepView]) -> bool:
        """Record the results that the handler gets. Return whether all steps have completed."""
        self._worker.history.results += [
            StepResult(*self._run, step.name, step.result.decode())
            for step in steps
            if step.result is not None
        ]
        return all(step.status is StepStatus.COMPLETED for step in steps)

    async def _start(self, kinds: dict[str, Kind]) -> None:
        """Add the children and sleeps that are missing, and then run the missing functions."""
        if self._rng.random() < RELEASED:
            await self._end(lambda _tag: Release(*self._run))
        missing = {name: kind for name, kind in kinds.items() if name not in self._copy.steps}
        children = [name for name, kind in missing.items() if kind == "child"]
        new_steps = [NewStep(name, task=number) for number, name in enumerate(children)]
        for name, kind in missing.items():
            length_ms = self._rng.choice(SLEEPS_MS)
            if kind == "sleep":
                new_steps.append(NewStep(name, sleep_ms=length_ms))
            elif kind == "date":
                now_ms = EPOCH_MS + self._worker.world.real_ms
                new_steps.append(NewStep(name, until_ms=now_ms + length_ms))
        continues = len(missing) < len(kinds)
        due = list(filter(self._must_call, kinds))
        if new_steps:
            await self._add(new_steps, continues=continues)
        if called := [name for name in due if kinds[name] == "function"]:
            await self._call_all(called, continues=continues or bool(new_steps))
        if (new_steps or called) and self._is_deadly:
            raise Killed

    @property
    def _is_deadly(self) -> bool:
        return self._program.is_deadly and self._worker.world.now > DEADLY_FROM

    def _must_call(self, name: str) -> bool:
        return name not in self._copy.steps

    async def _call_all(self, names: list[str], *, continues: bool) -> None:
        await self._add([await self._call(name) for name in names], continues=continues)

    def _key_of(self, name: str) -> str:
        copy = self._copy
        return step_key(self._lease.task_id, copy.restarts, copy.discarded, name)

    async def _have_effect(self, name: str) -> str:
        """Run a function. Each call has another result."""
        calls = self._worker.history.calls
        calls.append(FunctionCall(*self._run, name, self._key_of(name)))
        outcome = f"call {len(calls)}"
        # Another branch of the handler may emit while the function runs.
        await self._emit(*self._rng.choice(((name,), (name, name), (name, None, name))))
        await self._worker.rest(self._rng.choice(FUNCTION_SECONDS))
        return outcome

    async def _call(self, name: str) -> NewStep:
        outcome = await self._have_effect(name)
        if self._rng.random() >= FAILED:
            return NewStep(name, self._worker.body(outcome))
        if self._lease.attempt < self._lease.max_attempts:
            await self._end(partial(Fail, *self._run))
        return NewStep(name, error=outcome)

    async def _emit(self, *steps: str | None) -> None:
        """Send a value for each of the *steps*. None stands for the handler itself."""
        names = list(steps)
        if self._to_skip and None in names:
            self._to_skip -= 1
            names.remove(None)
        if not (names and self._program.emits):
            return
        offset = self._sent
        self._sent += len(names)
        labels = [f"{self._lease.token}/{number}" for number in range(offset, self._sent)]
        values = tuple(map(self._worker.body, labels))
        batch = Emit(*self._run, offset, values, steps=tuple(names) if any(names) else ())
        await self._send(lambda _tag: batch)

    async def _add(self, new_steps: list[NewStep], *, continues: bool = False) -> None:
        await self._add_batch(new_steps, continues=continues, has_more=False)

    async def _add_batch(
        self, new_steps: list[NewStep], *, continues: bool, has_more: bool
    ) -> None:
        depth, cursor = self._program.depth + 1, self._copy.cursor
        children = [
            new_workflow(
                self._worker,
                "",
                depth=depth,
                seed=self._seed_of(new.name),
                limits=some_limits(self._rng),
            )
            for new in new_steps
            if new.task is not None
        ]
        if self._program.forwards:
            children = list(map(forwarding_output, children))

        def command(tag: str) -> AddSteps:
            # As in the gateway, the children get new ids whenever the request is repeated.
            tasks = tuple(child._replace(id=f"{tag}.{n}") for n, child in enumerate(children))
            return AddSteps(
                *self._run,
                tuple(new_steps),
                tasks,
                cursor=cursor,
                continues=continues,
                has_more=has_more,
                proposed_ids=self._proposed_ids(new_steps),
            )

        await self._send(command)
        await self._read_steps()

    def _proposed_ids(self, _new_steps: list[NewStep]) -> tuple[str, ...]:
        return ()

    def _seed_of(self, _name: str) -> int | None:
        """The seed of a child's program. None: a random one."""
        return None

    async def _load(self) -> None:
        """Get the steps: from the lease and the copy of an earlier run, or else read them all."""
        page, kept = self._lease.steps, self._worker.copies.pop(self._lease.task_id, _Copy())
        if page is None:
            return
        if page.after in (None, kept.cursor):
            self._copy = kept
            kept.take(page)
        else:
            # The lease's page continues a copy that this worker lacks. Only the epoch is kept, so
            # that `_read_steps` notices if steps are discarded meanwhile.
            self._copy.cursor = StepCursor(page.next.epoch, 0)
            await self._read_steps(from_start=True)
        if page.more:
            await self._read_steps()

    async def _read_steps(self, *, from_start: bool = False) -> None:
        cursor, limit = self._copy.cursor, self._rng.choice((2, 100))
        query = GetSteps(self._lease.task_id, None if from_start else cursor, limit)
        page = (await self._worker.read(query, kind=RequestKind.STALE)).value
        if page is None or (cursor is not None and page.next.epoch != cursor.epoch):
            raise RunEnded
        if cursor is None and (page.restarts or page.discarded):
            raise RunEnded  # The lease is lost, and the steps belong to a later run.
        self._copy.take(page)
        if page.more:
            await self._read_steps()

    async def _suspend(self, until: tuple[tuple[str, ...], ...]) -> NoReturn:
        cursor = self._rng.choice((None, self._copy.cursor))
        self._worker.copies[self._lease.task_id] = self._copy
        await self._end(lambda _tag: Suspend(*self._run, until, cursor))

    async def _end(self, make: Callable[[str], Command[Any]]) -> NoReturn:
        await self._send(make)
        raise RunEnded

    async def _send(self, make: Callable[[str], Command[Any]]) -> None:
        for repeats in range(2 if self._rng.random() < REPEATED else 1):
            if repeats:
                await self._worker.rest(REPEAT_SECONDS)
            reply = (await self._worker.write_until_known(make)).value
            if not isinstance(reply, Accepted | Appended):
                raise RunEnded

"""Checks when the functions of workflow steps may start under rate limits.

The checker records each start that the cluster admits, and checks the rate over every interval
between two starts. `uploads/` checks the uploads of the functions' results.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any

from quorate.base.values.events import Event
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, ResumeLimit, SetLimit
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.records.settings import LimitSettings, Rate
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail
from quorate.cluster.state_machine.workflows.commands import AddSteps
from quorate.cluster.state_machine.workflows.queries import GetSteps

Budget = tuple[str, str | None]  # A limit's name, and the tenant if the limit is per tenant.
Needs = dict[Budget, tuple[Rate, int]]  # Each budget's rate, and the units that a function needs.

LATE_MS = 500  # An admission that is repeated later than this is a further start.
MARGIN_MS = 500  # A period is longer by this for functions, but by a tenth at most.
MEMORY_MS = 5_000  # No simulated rate remembers a start for longer.
_CHANGES = SetLimit | DeleteLimit | ResumeLimit | Cancel | Fail


class StepLimitPromises:
    """Follows each request to begin a function that has limits."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._limits: dict[str, LimitSettings] = {}
        # The cluster time and the units of each start.
        self._starts: defaultdict[Budget, list[tuple[int, int]]] = defaultdict(list)
        self._admitted: dict[tuple[int, str], int] = {}  # The wall time, by lease and step.
        self._requested: set[tuple[str, str]] = set()  # By task and step.
        self._lines: dict[Budget, int] = {}  # The cluster time at which the newest turn is over.
        self._pauses: dict[Budget, int] = {}  # The wall time at which each pause ends.
        self._unsure_until_ms = 0  # Until then, the cluster may count starts that `_starts` lacks.

    def after(self, replies: Replies, _events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        for command, reply in replies:
            if isinstance(reply, Refused):
                continue
            if isinstance(command, _CHANGES) and not getattr(reply, "is_duplicate", False):
                self._change(command)
            if not isinstance(command, AddSteps):
                continue
            for new in command.steps:
                if new.attempt is not None and new.attempt.limits and new.error is None:
                    yield from self._check_request(command, new.name, dict(new.attempt.limits))

    def _change(self, command: Command[Any]) -> None:
        """Update the model with a command of `_CHANGES`."""
        if isinstance(command, Fail):
            if command.pause and command.step and command.pause in self._limits:
                budget = self._budget(command.pause, command.task_id)
                until_ms = self._machine.wall_time_ms + (command.retry_after_ms or 0)
                self._pauses[budget] = max(self._pauses.get(budget, 0), until_ms)
            return
        self._lines.clear()  # After any other change, the order of turns is checked anew.
        if isinstance(command, DeleteLimit | ResumeLimit):
            self._pauses = {key: ms for key, ms in self._pauses.items() if key[0] != command.name}
        if isinstance(command, SetLimit | DeleteLimit):
            if self._limits.pop(command.name, None) is not None:
                self._unsure_until_ms = self._machine.cluster_time_ms + MEMORY_MS
            for budget in [key for key in self._starts if key[0] == command.name]:
                del self._starts[budget]
        if isinstance(command, SetLimit):
            self._limits[command.name] = command.settings

    def _check_request(
        self, command: AddSteps, name: str, limits: dict[str, int]
    ) -> Iterator[Finding]:
        """Check and record a request to start the step *name*.

        The step shows the answer: `starts_in_ms` if it is admitted, or else `until_ms`, its turn.
        """
        machine, task_id = self._machine, command.task_id
        now_ms, what = machine.cluster_time_ms, f"{name} of {task_id}"
        page = machine.answer(GetSteps(task_id))
        step = next((view for view in page.steps if view.name == name), None) if page else None
        is_new = (task_id, name) not in self._requested
        self._requested.add((task_id, name))
        if step is None or (step.starts_in_ms is None and not step.limits):
            self._unsure_until_ms = now_ms + MEMORY_MS  # A later command of this entry changed it.
            return
        needs = {
            self._budget(limit, task_id): (rate, units)
            for limit, units in limits.items()
            if limit in self._limits and (rate := self._limits[limit].rate)
        }
        missing = [limit for limit in limits if limit not in self._limits]
        if missing:
            is_first = (command.lease_token, name) not in self._admitted
            if is_first and step.starts_in_ms is not None:
                yield "a function waits for a limit that does not exist", f"{what} lacks {missing}"
            return
        wait_ms = step.starts_in_ms
        if wait_ms is None:
            wait_ms = (step.until_ms or 0) - machine.calendar_offset_ms - machine.wall_time_ms
        if is_new and wait_ms:
            yield from self._check_wait(needs, now_ms + wait_ms, what)
        admitted_ms = self._admitted.get((command.lease_token, name))
        is_repeated = admitted_ms is not None and machine.wall_time_ms <= admitted_ms + LATE_MS
        if step.starts_in_ms is not None and not is_repeated:
            self._admitted[command.lease_token, name] = machine.wall_time_ms + wait_ms
            yield from self._check_start(needs, now_ms + wait_ms, what)

    def _check_wait(self, needs: Needs, turn_ms: int, what: str) -> Iterator[Finding]:
        """Check a function that must wait after its first request, and record its turn.

        The comparisons allow 1 ms for rounding.
        """
        now_ms = self._machine.cluster_time_ms
        is_paused = any(self._is_paused(budget) for budget in needs)
        has_reason = is_paused or any(
            start_ms + _duration_ms(rate, units) + 1 >= now_ms
            for budget, (rate, _) in needs.items()
            for start_ms, units in self._starts[budget]
        )
        if not has_reason and now_ms >= self._unsure_until_ms:
            yield "a function waits only for its own limits", f"{what} waits for {[*needs]}"
        if len(needs) == 1:
            ((budget, (rate, units)),) = needs.items()
            if turn_ms + 1 < self._lines.get(budget, 0):
                yield "functions get their turns in order", f"{what} overtakes at {budget}"
            self._lines[budget] = turn_ms + _duration_ms(rate, units)

    def _check_start(self, needs: Needs, start_ms: int, what: str) -> Iterator[Finding]:
        """Record an admitted start, and check it against the pauses and the rates."""
        for budget, (rate, units) in needs.items():
            if self._is_paused(budget):
                yield "no function starts under a paused limit", f"{what} starts under {budget}"
            starts = self._starts[budget]
            starts.append((start_ms, units))
            if _is_exceeded(rate, sorted(starts)):
                yield "no function exceeds a rate", f"{what} starts too early for {budget}"

    def _is_paused(self, budget: Budget) -> bool:
        return self._pauses.get(budget, 0) > self._machine.wall_time_ms

    def _budget(self, name: str, task_id: str) -> Budget:
        task = self._machine.state.task(task_id)
        return name, task.spec.tenant if task and self._limits[name].per_tenant else None


def _duration_ms(rate: Rate, units: int) -> int:
    """How long *rate* takes to supply *units* to functions, including the margin."""
    return units * (rate.period_ms + min(MARGIN_MS, rate.period_ms // 10)) // rate.count


def _is_exceeded(rate: Rate, starts: list[tuple[int, int]]) -> bool:
    """Whether any interval has too many units. A start may overdraw, so the largest is left out."""
    for first, (began_ms, _) in enumerate(starts):
        used = largest = 0
        for at_ms, units in starts[first:]:
            used, largest = used + units, max(largest, units)
            if _duration_ms(rate, used - largest - rate.burst + 1) > at_ms - began_ms:
                return True
    return False

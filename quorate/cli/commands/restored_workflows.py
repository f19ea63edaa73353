"""What `quorate restore` says about the unfinished workflows and overdue schedules of a backup."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterator

from quorate.base.values.step_values import SIGNAL_PREFIX, StepKind, signal_of
from quorate.cli.commands.output import table_lines
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.model import due_ms
from quorate.cluster.state_machine.records.steps import Step, Steps
from quorate.cluster.state_machine.records.tasks import steps_of
from quorate.cluster.state_machine.schedules.records import Schedules
from quorate.cluster.state_machine.state import State
from quorate.protocol.wire.timestamps import format_ms

_Row = tuple[str, str, str]  # A type, a status, and what its workflows wait for.
_GROUPS_MAX = 20
_COLUMNS = ("type", "status", "waits_for", "workflows", "overdue")
_RISK = (
    "The backup lacks the signals and the compensations that came after it. So a workflow may time"
    " out although its signal had arrived, or go on although it was undone."
)
_IF_HELD = (
    "Before you end the maintenance mode, look up each workflow in your own records:",
    "  to list them:                  {listing}",
    "  if it has ended or was undone: quorate cancel --force ID",
    "  if you still owe its work:     then quorate resume ID --from STEP --new-keys",
    "  if it was undone only in part: quorate cancel ID",
    "  else, if its signal had come:  quorate signal ID NAME JSON --in-maintenance --id SIGNAL_ID",
    "With an old data directory, this finds them instead, and prints the commands:",
    "  quorate resubmit DIRECTORY --workflows --failed --dry-run",
    'The manual has the details: "Disaster recovery", under "Check the unfinished workflows".',
)
_FURTHER_ADVICE = (
    "Look up a dead letter too before you resume or cancel it: it may have been repaired since.",
    "Workflows that began after the backup are missing. Submit one again only if it had not ended.",
    "Do that after the maintenance mode, which refuses submissions.",
    "Give it its old id: with an idempotency key alone it gets new step keys, and charges again.",
    "But if it was ever undone, its step keys are used up: undo the rest, and give it a new id.",
)
_OVERDUE_SCHEDULES = (
    "Their runs may have happened already. Unless catch_up is none, the cluster submits them again,"
    " with the same ids and step keys. Check those that have effects without an idempotency key, or"
    " whose provider has forgotten its keys by now."
)
_IF_NOT_HELD = (
    "They go on as soon as the cluster starts. To check them first, empty the directory, and"
    " restore again without --no-maintenance."
)


def lines_about(state: State, *, date_ms: int, is_held: bool | None) -> Iterator[str]:
    """Describe the unfinished workflows at the time *date_ms*.

    *is_held* says whether the new cluster starts in maintenance mode. It is None with `--check`.
    """
    counts, overdue = Counter[_Row](), Counter[_Row]()
    tasks = state.tables.tasks
    # A task that has not started has no steps yet, so only its type shows that it is a workflow.
    types = {task.spec.type for task in tasks.values() if task.spec.has_steps}
    for task in tasks.values():
        if task.spec.type in types and not task.status.is_final:
            steps = steps_of(task) or Steps(epoch=0)

            key = task.spec.type, task.status.value, _describe_wait(steps)
            counts[key] += 1
            overdue[key] += any(_is_overdue(state, step, date_ms) for step in steps.open_steps())
    if counts:
        yield from _table(counts, overdue, is_held=is_held)
    if types and is_held is not None:
        yield from _FURTHER_ADVICE


def lines_about_schedules(state: State, *, date_ms: int) -> Iterator[str]:
    """Name the schedules that have become due between the backup and *date_ms*."""
    overdue = sorted(
        (due, schedule.name, schedule.definition.catch_up.value)
        for schedule in state.of(Schedules)
        if (due := schedule.postponed_ms or next(iter(schedule.occurrences), None)) is not None
        if due <= date_ms and not schedule.is_paused
    )
    if not overdue:
        return
    yield f"overdue schedules: {len(overdue):,}"
    rows = [
        {"schedule": name, "due_since": format_ms(due), "catch_up": catch_up}
        for due, name, catch_up in overdue[:_GROUPS_MAX]
    ]
    yield from table_lines(rows, tuple(rows[0]), drop_first=(), width=None)
    if more := len(overdue[_GROUPS_MAX:]):
        yield f"and {more:,} more"
    yield _OVERDUE_SCHEDULES


def _table(counts: Counter[_Row], overdue: Counter[_Row], *, is_held: bool | None) -> Iterator[str]:
    yield f"unfinished workflows: {counts.total():,}; with an overdue wait: {overdue.total():,}"
    keys = sorted(counts, key=lambda key: (-overdue[key], -counts[key], key))
    rows = [dict(zip(_COLUMNS, (*key, counts[key], overdue[key]), strict=True)) for key in keys]
    yield from table_lines(rows[:_GROUPS_MAX], _COLUMNS, drop_first=(), width=None)
    if more := len(rows[_GROUPS_MAX:]):
        yield f"and {more:,} more rows"
    if is_held is not None:
        yield _RISK
        # With several rows, the command gets placeholders.
        type_, status, _ = keys[0] if len(keys) == 1 else ("TYPE", "STATUS", "")
        words = ["quorate", "tasks", "--type", type_, "--status", status, "--all", "--json"]
        if is_held:
            yield from (line.format(listing=shlex.join(words)) for line in _IF_HELD)
        else:
            yield _IF_NOT_HELD


def _is_overdue(state: State, step: Step, date_ms: int) -> bool:
    end_ms = due_ms(step.order)
    is_sleep = step.kind is StepKind.SLEEP
    return is_sleep and (end_ms if step.is_dated else calendar.date_ms(state, end_ms)) <= date_ms


def _describe_wait(steps: Steps) -> str:
    """Name what a workflow waits for: a signal, or else its first open step, or else a worker."""
    if steps.wait is not None:
        for name in steps.wait.lists:
            if name.startswith(SIGNAL_PREFIX):
                return f"the signal {signal_of(name)[0]}"
    names = (step.name.rpartition("#")[0] or step.name for step in steps.open_steps())
    return next(names, "a worker")

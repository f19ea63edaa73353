"""Planted bugs in debounce."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap
from quorate.cluster.state_machine.debounce import debouncing
from quorate.cluster.state_machine.debounce import records as debounce_keys
from quorate.cluster.state_machine.debounce.records import DebounceKey, DebounceKeys
from quorate.cluster.state_machine.records import keys
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from tests.workloads.debounce import invariants as rules
from tests.workloads.skipped_sections import skip_sections

PROFILE = "debounced"


def _ignore(stack: ExitStack, option: str) -> None:
    def make(original: Any) -> Any:
        return lambda new: original(new)._replace(**{option: None})

    replace(stack, debouncing, "_options_of", make)


@planted("debounce-keeps-first-data", removes=rules.NEWEST, profile=PROFILE)
def _keeps_first_data(stack: ExitStack) -> None:
    replace(stack, debouncing, "_replace_data", constant(None))


@planted("debounce-goes-by-arrival", removes=rules.NEWEST, profile=PROFILE)
def _goes_by_arrival(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        return lambda state, new, _newest: original(state, new, None)

    replace(stack, debouncing, "_rank_after", make)


@planted("debounce-ignores-versions", removes=rules.NEWEST, profile=PROFILE)
def _ignores_versions(stack: ExitStack) -> None:
    _ignore(stack, "version")


@planted("debounce-forgets-after-the-run", removes=rules.NEWEST, profile=PROFILE)
def _forgets_after_the_run(stack: ExitStack) -> None:
    replace(stack, debounce_keys, "REMEMBERED_MS", lambda _original: 0)


@planted("debounce-adds-each-task", removes=rules.ONE_TASK, profile=PROFILE)
def _adds_each_task(stack: ExitStack) -> None:
    replace(stack, debouncing, "_unstarted", constant(None))


@planted("debounce-changes-running-tasks", removes=rules.UNCHANGED, profile=PROFILE)
def _changes_running_tasks(stack: ExitStack) -> None:
    def unfinished(state: State, record: DebounceKey) -> Task | None:
        return state.task(record.task_id) if record.until_ms is None else None

    replace(stack, debouncing, "_unstarted", lambda _original: unfinished)


@planted("debounce-waits-only-once", removes=rules.ON_TIME, profile=PROFILE)
def _waits_only_once(stack: ExitStack) -> None:
    replace(stack, debouncing, "_due_ms", lambda _original: lambda _state, task, _: task.run_at_ms)


@planted("debounce-waits-for-ever", removes=rules.ON_TIME, profile=PROFILE)
def _waits_for_ever(stack: ExitStack) -> None:
    _ignore(stack, "max_ms")


@planted("debounced-runs-overlap", removes=rules.APART, profile=PROFILE)
def _runs_overlap(stack: ExitStack) -> None:
    for name in ("claim", "load", "release"):
        wrap(stack, keys, name, lambda original, queue, task, _key: original(queue, task, task.id))
    replace(stack, keys, "is_awaited", constant(False))


@planted("debounce-retries-old-data", removes=rules.FORWARD, profile=PROFILE)
def _retries_old_data(stack: ExitStack) -> None:
    replace(stack, DebounceKeys, "may_be_outdated", constant(False))


@planted("debounce-accepts-the-future", removes=rules.FUTURE, profile=PROFILE)
def _accepts_the_future(stack: ExitStack) -> None:
    replace(stack, debouncing, "_refusal", constant(None))


@planted(
    "debounce-lost-in-snapshots", removes="a snapshot holds the debounced keys", profile=PROFILE
)
def _lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "debounce_keys")

"""Planted bugs in erasures, and in what deletions leave."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.base.values.new_task import NewTask, with_origin_tenant
from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.bodies.collector import Collector
from quorate.cluster.raft.log import Log
from quorate.cluster.state_machine.erasing import erasures, remnants
from quorate.cluster.state_machine.event_history import Ring
from quorate.cluster.state_machine.operations import archived_tasks, filtered_actions
from quorate.cluster.state_machine.operations.records import Operation
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.submitting import origins
from tests.workloads.erasure import invariants as rules
from tests.workloads.queues.invariants import SKIPS
from tests.workloads.skipped_sections import skip_sections

PROFILE = "erased"


@planted("derived-tasks-not-erased", removes=rules.STATE, profile=PROFILE)
def _derived_tasks_not_erased(stack: ExitStack) -> None:
    replace(stack, origins, "_inherited", constant(None))


@planted("late-tasks-not-erased", removes=rules.STATE, profile=PROFILE)
def _late_tasks_not_erased(stack: ExitStack) -> None:
    def without_tenant(new: NewTask) -> NewTask:
        return new._replace(extras=new.extras and with_origin_tenant(new.extras, None))

    def make(original: Any) -> Any:
        return lambda state, tasks, *rest: original(state, tuple(map(without_tenant, tasks)), *rest)

    replace(stack, origins, "recorded", make)


@planted("submissions-while-erasing", removes=rules.REFUSED, profile=PROFILE)
def _submissions_while_erasing(stack: ExitStack) -> None:
    replace(stack, origins, "refusal", constant(None))


@planted("erasure-ignores-handlers", removes=rules.STATE, profile=PROFILE)
def _erasure_ignores_handlers(stack: ExitStack) -> None:
    replace(stack, erasures, "_has_runs", constant(False))


@planted("erasure-leaves-blocks", removes=rules.STATE, profile=PROFILE)
def _erasure_leaves_blocks(stack: ExitStack) -> None:
    replace(stack, erasures, "_outdated_blocks", constant(()))


@planted("erasure-leaves-statistics", removes=rules.STATE, profile=PROFILE)
def _erasure_leaves_statistics(stack: ExitStack) -> None:
    replace(stack, remnants, "_remove_statistics", constant(()))


@planted("erasure-leaves-periods", removes=rules.STATE, profile=PROFILE)
def _erasure_leaves_periods(stack: ExitStack) -> None:
    replace(stack, remnants, "_forget_unique_periods", constant(()))


@planted("erasure-leaves-packs", removes=rules.FILES, profile=PROFILE)
def _erasure_leaves_packs(stack: ExitStack) -> None:
    replace(stack, Collector, "_to_move", constant(None))


@planted("erasure-leaves-the-log", removes=rules.FILES, profile=PROFILE)
def _erasure_leaves_the_log(stack: ExitStack) -> None:
    replace(stack, Log, "supersede", constant(None))


@planted("erasures-lost-in-snapshots", removes="a snapshot holds the erasures", profile=PROFILE)
def _erasures_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "erasures")


@planted("events-keep-texts", removes=rules.TEXTS, profile=PROFILE)
def _events_keep_texts(stack: ExitStack) -> None:
    replace(stack, Ring, "_erase", constant(None))


@planted("skipped-tasks-not-counted", removes=SKIPS, profile=PROFILE)
def _skipped_tasks_not_counted(stack: ExitStack) -> None:
    def concerns(state: State, operation: Operation, task: Task) -> bool:
        return filtered_actions.is_meant(
            state, filtered_actions.action_of(operation), task, operation.end
        )

    for module in (filtered_actions, archived_tasks):
        replace(stack, module, "concerns", lambda _original: concerns)

"""Computes the memory that the state counts, from a full scan."""

from __future__ import annotations

from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.debounce.records import DebounceKeys
from quorate.cluster.state_machine.flow_control.pauses import pause_bytes
from quorate.cluster.state_machine.idempotency.records import Keys
from quorate.cluster.state_machine.owners.declared_types import DeclaredTypes, types_bytes
from quorate.cluster.state_machine.owners.in_force import Declarations, records_bytes
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.schedules.records import Schedules
from quorate.cluster.state_machine.schedules.sizes import schedule_bytes
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.store.records import BUCKET_BYTES, RECEIPT_BYTES, Store
from quorate.cluster.state_machine.tasks import uploads
from quorate.cluster.state_machine.tasks.required_encryption import EncryptionRules, rule_bytes
from quorate.cluster.state_machine.type_options.records import OptionsByType
from quorate.cluster.state_machine.unique.records import UniqueTasks
from quorate.cluster.state_machine.uploads.records import Uploads
from quorate.cluster.state_machine.workflows.records import Holds, Workflows
from tests.cluster.state_machine.invariants import archive


def bytes_used(state: State) -> int:
    """The expected value of `state.bytes_used`.

    Events, operations, statistics and paused queues are not included. They have separate limits,
    which add up to a few MiB.
    """
    declarations = state.of(Declarations)
    return (
        _of_tasks(state)
        + _of_holds(state)
        + _of_store(state)
        + archive.bytes_used(state)
        + sizes.DEBOUNCE_KEY_BYTES * len(state.of(DebounceKeys))
        + sizes.KEY_BYTES * (len(state.of(Keys)) + len(state.of(UniqueTasks)))
        + records_bytes(declarations.in_force)
        + records_bytes(declarations.problems)
        + sum(types_bytes(*row) for row in state.of(DeclaredTypes).by_application.items())
        + sum(map(pause_bytes, state.flow.pauses))
        + sum(map(rule_bytes, state.of(EncryptionRules).by_type.values()))
        + sum(map(schedule_bytes, state.of(Schedules)))
        + sum(map(sizes.shared_bytes, state.of(Workflows).shared.values()))
        + sum(map(sizes.type_options_bytes, state.of(OptionsByType)))
        + sum(map(sizes.worker_bytes, state.all_workers()))
        + sum(map(uploads.memory_bytes, state.of(Uploads)))
    )


def bytes_ended(state: State) -> int:
    """The expected value of `state.bytes_ended`."""
    tasks = [sizes.task_bytes(task) for task in state.all_tasks() if task.status.is_final]
    tasks.append(state.of(Archive).task_memory)
    shared = state.of(Workflows).shared.values()
    outcomes = [sizes.shared_bytes(outcome) for outcome in shared if not outcome.unfinished]
    return sum(tasks) + sum(outcomes) + state.of(Store).evictable.memory


def _of_store(state: State) -> int:
    store = state.of(Store)
    return (
        sum([item.memory_bytes for item in store])
        + BUCKET_BYTES * len(store.buckets)
        + RECEIPT_BYTES * sum(map(len, store.receipts.values()))
    )


def _of_holds(state: State) -> int:
    records = state.of(Holds)
    return sizes.HOLD_BYTES * len(records.by_number) + sizes.MEMBER_BYTES * len(records.by_member)


def _of_tasks(state: State) -> int:
    tasks = list(state.all_tasks())
    return (
        sum(map(sizes.task_bytes, tasks))
        + sum(map(sizes.spec_bytes, dict.fromkeys(task.spec.plain for task in tasks)))
        + sizes.STAMP_BYTES * len(dict.fromkeys(task.created for task in tasks))
        + sizes.OVERRUN_BYTES * len(state.flow.overruns.by_token)
    )

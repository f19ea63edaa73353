"""The stages of an erasure, which is an operation. It must change no task of another tenant.

1. Like a bulk deletion, it removes the tenant's tasks, but it first cancels them by force. From its
   start to its end, the tenant gets no new tasks (`submitting/origins.py`).
2. It waits until their handlers have stopped, while other operations go on.
3. The leader rewrites the blocks of the archive that have lost rows.
4. It removes the tenant's other records (`remnants.py`), and ends.
5. Each node deletes the dead bytes from its files (`cluster/snapshots/eraser.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import ClassVar, Final, Literal, NamedTuple

from quorate.base.values.rule_versions import ERASING_FROM
from quorate.cluster.state_machine.archive.records import Archive, Block
from quorate.cluster.state_machine.archiving import removals
from quorate.cluster.state_machine.commands import Command, Noted, Refused, too_early
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.erasing import remnants
from quorate.cluster.state_machine.maintenance.records import Maintenance
from quorate.cluster.state_machine.operations import bulk_operations
from quorate.cluster.state_machine.operations.commands import Started
from quorate.cluster.state_machine.operations.records import Operation, OperationKind, Operations
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.records import Holds

_NO_END: Final = (1 << 63) - 1  # As `Operation.end`, it includes the tasks that end later.

Stage = Literal["tasks", "handlers", "records", "maintenance", "files", "cancelled"]


@dataclass(frozen=True, slots=True)
class EraseTenant(Command[Started | Refused]):
    """Start to erase a tenant."""

    op: ClassVar[str] = "erase_tenant"
    operation_id: str
    tenant: str


@handles(
    EraseTenant, code=75, since=ERASING_FROM, traffic=UPKEEP, scope=all_queues, describe=all_fields
)
def erase_tenant(state: State, command: EraseTenant) -> Started | Refused:
    """Start the operation. Refused: UPGRADE_PENDING, and as `bulk_operations.start`."""
    if state.machine_version < ERASING_FROM:
        return too_early(state.machine_version, "erasing", ERASING_FROM)
    operation = Operation(
        id=command.operation_id,
        kind=OperationKind.ERASE,
        queue=None,
        type=None,
        cursor=0,
        end=_NO_END,
        total=0,
        filter=TaskFilter(tenant=command.tenant),
    )
    reply = bulk_operations.start(state, operation)
    if isinstance(reply, Started) and not reply.is_duplicate:
        state.of(Maintenance).erasing[operation.id] = command.tenant
    return reply


@dataclass(frozen=True, slots=True)
class FinishErasure(Command[Noted]):
    """Remove some of a tenant's other records. If none is left, end its erasure."""

    op: ClassVar[str] = "finish_erasure"
    operation_id: str


@handles(
    FinishErasure,
    code=76,
    since=ERASING_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def finish_erasure(state: State, command: FinishErasure) -> Noted:
    """Change nothing if the erasure was cancelled or held meanwhile."""
    matching = (erasure for erasure in ready(state) if erasure.id == command.operation_id)
    operation = next(matching, None)
    if operation is None:
        return Noted(is_news=False)
    state.actor = operation.by
    if remnants.remove(state, state.of(Maintenance).erasing[operation.id]):
        operations = state.of(Operations)
        del state.of(Maintenance).erasing[operation.id]
        # This entry must go too, because it may have a submission that was refused.
        operations.erase_before = operation.erase_before = state.now.index + 1
        operations.finish(operation, state.now.cluster_ms)
        state.emit_cluster_event("tenant_erased", detail=operation.id)
    state.actor = None
    return Noted(is_news=True)


def ready(state: State) -> list[Operation]:
    """The erasures whose tasks and handlers have gone."""
    if not state.of(Maintenance).erasing:
        return []
    operations = state.of(Operations).open.values()
    return [operation for operation in operations if _stage(state, operation) == "records"]


@dataclass(frozen=True, slots=True)
class PlanErasure(Query[Command[Noted] | None]):
    """The next command of the first erasure that is `ready`. Raises `BlockFailed`."""

    skips_lost_bodies: ClassVar[bool] = True
    is_paused: Callable[[int], bool] = ().__contains__  # Whether to leave out this block.


@answers(PlanErasure, scope=all_queues, hides=Hides.NOTHING)
def plan_erasure(state: State, query: PlanErasure) -> Command[Noted] | None:
    """An unreadable block delays the erasure: it has other tenants' tasks, so it is not dropped."""
    operation = next(iter(ready(state)), None)
    if operation is None:
        return None
    if not any(_outdated_blocks(state, operation)):
        return FinishErasure(operation.id)
    rewrites = removals.PlanRemovals(is_paused=query.is_paused)
    return removals.expire(state, rewrites, _outdated_blocks(state, operation), rewrites=True)


class ErasureView(NamedTuple):
    """The progress of an erasure."""

    stage: Stage
    deleted: int
    workers: tuple[str, ...]  # Those that still run a handler for one of its tasks.
    erase_before: int | None  # In the stage `files`: see `Operations.erase_before`.


@dataclass(frozen=True, slots=True)
class GetErasure(Query[ErasureView | None]):
    """One erasure; None if it never existed or finished long ago."""

    operation_id: str


@answers(GetErasure, scope=all_queues, hides=Hides.NOTHING)
def get_erasure(state: State, query: GetErasure) -> ErasureView | None:
    """The operation, if it is an erasure."""
    operation = state.of(Operations).find(query.operation_id)
    if operation is None or operation.kind is not OperationKind.ERASE:
        return None
    tenant = state.of(Maintenance).erasing.get(operation.id)
    numbers = {} if tenant is None else dict.fromkeys(_busy_workers(state, tenant))
    workers = sorted([worker.id for worker in state.all_workers() if worker.number in numbers])
    return ErasureView(
        _stage(state, operation), operation.done, tuple(workers), operation.erase_before
    )


def _stage(state: State, operation: Operation) -> Stage:
    if operation.finished_ms is not None:
        return "cancelled" if operation.is_cancelled else "files"
    if operation.emptied_ms is None and not operation.is_held:
        return "tasks"
    if state.of(Maintenance).mode is not None:
        return "maintenance"
    tenant = state.of(Maintenance).erasing[operation.id]
    return "handlers" if _has_runs(state, tenant) else "records"


def _has_runs(state: State, tenant: str) -> bool:
    holds = state.of(Holds).by_number.values()
    return bool(_busy_workers(state, tenant)) or any(hold.spec.tenant == tenant for hold in holds)


def _busy_workers(state: State, tenant: str) -> list[int]:
    overruns = state.flow.overruns.by_token.values()
    return [overrun.worker for overrun in overruns if overrun.tenant == tenant]


def _outdated_blocks(state: State, operation: Operation) -> Iterator[Block]:
    """The blocks to rewrite, including those that lost the tenant's tasks before the erasure."""
    # A block's `rewrite_ms` is its first removal plus this setting, so later removals don't count.
    until_ms = (operation.emptied_ms or 0) + state.of(Archive).settings.rewrite_ms
    return (
        block for block in state.of(Archive).to_rewrite.values() if block.rewrite_ms <= until_ms
    )

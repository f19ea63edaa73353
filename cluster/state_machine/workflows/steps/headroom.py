"""The last eighth of the quotas, with which the workflows of a full cluster get to their end.

This module says who may begin a step. `scheduling/stepping_aside.py` lets the others wait.

The result of a step that has run is never refused. Instead, a run is told when the cluster is
*full*, and is suspended before its next step. Only *borrowers* go on. A borrower is a workflow with
its descendants, and *owes* what they add until it ends. The oldest workflow that can run borrows
first, and may owe the whole headroom. While it waits, the next ones borrow in turn, until all
together owe half of it. So they cannot take the space that the oldest needs when it wakes.

Debts count rather than the space that is left, because the results that were under way when the
cluster became full may have taken any part of that.
"""

from __future__ import annotations

from typing import Final

from quorate.base.values.step_values import FIFTH_REPLAY
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.parts import Loading, Part, Row, Section, batches
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.workflows.steps import family, step_space

MEMORY: Final = "memory_bytes_max"
DISK: Final = "disk_bytes_max"
_QUOTA: Final = 1 << 40  # Debts are in these units of a quota, so that memory and disk add up.
HEADROOM = _QUOTA // disk_quota.PARTS


class Debts:
    """What the borrowers owe."""

    __slots__ = ("by_root", "newest", "total")

    def __init__(self) -> None:
        self.by_root: dict[int, int] = {}  # By the number of the workflow.
        self.total = 0
        self.newest = ""  # The id of the task for which the newest borrower was admitted.


def full_quota(state: State, parts: int = disk_quota.PARTS_KEPT) -> str | None:
    """The quota of which unfinished tasks and kept children take more than so many parts."""
    kept, disk = state.protected.kept, state.disk
    memory = state.bytes_used - state.bytes_ended + kept.memory
    if memory > state.memory_bytes_max // disk_quota.PARTS * parts:
        return MEMORY
    # This is `disk_quota.unended` with the kept children, but without its calls for each lease.
    stored = disk.bytes_used - disk.bytes_ended + state.of(Archive).key_bytes + kept.stored
    return DISK if stored + 2 * memory > disk.capacity // disk_quota.PARTS * parts else None


def is_obeyed(state: State, task: Task) -> bool:
    """Whether the task runs on a worker that stops when it is told. Others get refusals."""
    worker = None if task.run is None else state.tables.workers.get(task.run.worker_id or "")
    return worker is not None and worker.replay >= FIFTH_REPLAY


def may_go_on(state: State, task: Task) -> bool:
    """Whether *task* may begin a step. One that may have to compensate gets the whole quota."""
    if full_quota(state) is None or full_quota(state, step_space.disk_parts(state, task)) is None:
        return True
    debts, root = state.of(Debts), root_of(state, task)
    if root not in debts.by_root:
        return False
    is_within = debts.by_root[root] < HEADROOM
    return 2 * debts.total < HEADROOM or (is_within and root == oldest(state))


def may_borrow(state: State, task: Task, *, is_turn_free: bool) -> bool:
    """Whether *task* may become a borrower. One that is older than all others needs no turn."""
    debts, root, first = state.of(Debts), root_of(state, task), oldest(state)
    if first is None or root < first:
        return debts.total < HEADROOM
    return is_turn_free and 2 * debts.total < HEADROOM


def admit(state: State, task: Task) -> None:
    """Make the workflow of *task* a borrower."""
    debts = state.of(Debts)
    debts.by_root[root_of(state, task)], debts.newest = 0, task.id


def charge(state: State, task: Task, memory: int, stored: int) -> None:
    """Count new data of *task*, if it is a borrower's. All debts end when there is space again."""
    debts = state.of(Debts)
    if not debts.by_root:
        return
    if full_quota(state) is None:
        debts.by_root, debts.total = {}, 0
    elif (root := root_of(state, task)) in debts.by_root:
        on_disk = disk_quota.need_of(memory, stored) * _QUOTA // max(1, state.disk.capacity)
        share = max(on_disk, memory * _QUOTA // state.memory_bytes_max)
        debts.by_root[root] += share
        debts.total += share


def repay(state: State, task: Task) -> None:
    """End the debt of a workflow that has ended, or has discarded its steps."""
    debts = state.of(Debts)
    debts.total -= debts.by_root.pop(task.number, 0)


def refuse_children(state: State, task: Task) -> Refused | None:
    """A refusal unless *task* may go on. Unlike a result, a child has had no effect yet."""
    if may_go_on(state, task):
        return None
    detail = f"unfinished tasks fill the cluster ({full_quota(state)}), so new children must wait"
    return Refused(Refusal.CLUSTER_FULL, detail)


def oldest(state: State) -> int | None:
    """The number of the oldest borrower."""
    return min(state.of(Debts).by_root, default=None)


def root_of(state: State, task: Task) -> int:
    """The number of the first unfinished task among the ancestors of *task* and itself."""
    lineage = family.lineage(state, task)
    return min([each.number for each in lineage if not each.status.is_final], default=0)


def _load(loading: Loading, *rows: Row) -> None:
    debts = loading.state.of(Debts)
    for root, debt, newest in rows:
        debts.by_root[root], debts.newest = debt, newest
        debts.total += debt


def _rows(debts: Debts) -> list[Row]:
    return [(root, debt, debts.newest) for root, debt in debts.by_root.items()]


DEBTS = Part(
    records=Debts,
    sections=(Section("debts", lambda state: batches(_rows(state.of(Debts))), _load),),
    free=None,
)

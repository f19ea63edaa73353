"""Hides task lists whose first task must wait, although it has a free worker and free units.

Such a task *yields* to an earlier task for which the units are saved (`flow_control/savings.py`).
Or it waits for space for its notification, or for the outcomes of a batch. Almost any command can
end such a wait, so lists are hidden only within a scheduler pass.

Hiding must skip no task that could start, and should skip many that cannot. So `_widest_waiting`
chooses among the lists that contain a task (`records/ready/sub_queues.py`):

    lane            the tasks of one tenant with the same type and limits
    sub-queue       those lanes of all tenants
    bundle          the sub-queues of one type, which have some limits in common
    tenant bundle   the lanes of one tenant in a bundle
"""

from __future__ import annotations

from quorate.base.values.rule_versions import ONE_ORDER_FROM
from quorate.cluster.state_machine.flow_control import saver_search, savings
from quorate.cluster.state_machine.flow_control.saver_search import Findings
from quorate.cluster.state_machine.flow_control.savings import Claim, Saving, list_of
from quorate.cluster.state_machine.memory import notification_space
from quorate.cluster.state_machine.model import PENDING
from quorate.cluster.state_machine.records.limiters import Limiter
from quorate.cluster.state_machine.records.ready.precedence import weighted_order
from quorate.cluster.state_machine.records.ready.sub_queues import Lane, SubQueue, TaskList
from quorate.cluster.state_machine.records.ready.tenant_bundles import TenantBundle
from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroup
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State


class _Yielding:
    """The lists with equal claims that yield to one saver, and the saver's place at that time."""

    __slots__ = ("claim", "lists", "place", "saver")

    def __init__(self, saver: Task, claim: Claim) -> None:
        self.saver = saver
        self.claim = claim
        self.place = _place_of(saver)
        self.lists: list[TaskList] = []

    def still_holds(self, state: State) -> bool:
        """Whether the lists must still wait. A lease may move the saver, but not them forward."""
        saver = self.saver
        is_in_place = saver.status is PENDING and _place_of(saver) == self.place
        return is_in_place and saver_search.still_saves(state, saver, self.claim)


class HiddenLists:
    """The lists that are hidden now, and what is known about the reasons."""

    __slots__ = ("_others", "_state", "_yielding", "findings")

    def __init__(self, state: State) -> None:
        self._state = state
        # By the saver, the limiter, the units that the tasks need, and `savings.demand_of`.
        self._yielding: dict[tuple[Task, Limiter, int, int], _Yielding] = {}
        self._others: list[TaskList] = []  # The hidden lists whose reason has no quick check.
        self.findings = Findings()

    def hide_for_notifications(self, task: Task) -> None:
        """Hide the list of a task whose notification would not fit."""
        _hide(list_of(task), self._others)

    def hide_for_reports(self, task: Task) -> None:
        """Hide all tasks of the kind of one that waits for the outcomes of a batch."""
        task_list = list_of(task)
        _hide(task_list.sub_queue if isinstance(task_list, Lane) else task_list, self._others)

    def hide_for(self, saving: Saving, task: Task, *, with_bundle: bool) -> None:
        """Hide *task*, and the tasks behind it that want the same units for the same work.

        *with_bundle* says that the saver is ahead of all tasks behind it in its bundle too.
        """
        saver, limiter = saving.saver, saving.limiter
        task_list = _widest_waiting(task, limiter, with_bundle=with_bundle)
        if isinstance(task_list, TenantBundle):
            task_list.yields_from = task.sort_key  # Its earlier lanes may be ahead of the saver.
        # `_Yielding` checks quickly whether the saver still saves. Earlier rules have no such
        # check: they show all lists after each lease, in the order in which they were hidden.
        has_check = with_bundle and self._state.machine_version >= ONE_ORDER_FROM
        if saver is None or savings.is_suspect(saver) or not has_check:
            _hide(task_list, self._others)
            return
        units = savings.units_of(self._state.flow.limiters_of(task.spec), limiter)
        key = saver, limiter, units, savings.demand_of(task)
        if key not in self._yielding:
            claim = Claim(task, limiter, units, is_last=True)
            self._yielding[key] = _Yielding(saver, claim)
        _hide(task_list, self._yielding[key].lists)

    def show_changed(self, to_check: dict[SubQueue | WorkerGroup, None]) -> None:
        """After a lease, show the lists that may start now. Add their sub-queues to *to_check*."""
        self.findings = Findings()
        if not self._yielding and not self._others:
            return
        # The reasons for `_others` have no quick check, so those lists are always shown.
        ended = [key for key, group in self._yielding.items() if not group.still_holds(self._state)]
        if ended or self._others:
            # A lane that is shown may be ahead of the saver to which its whole sub-queue yields.
            # So also show what yields for a limiter that all tenants share.
            ended += [key for key, each in self._yielding.items() if _is_shared(each.claim.limiter)]
        for key in dict.fromkeys(ended):
            _show(self._yielding.pop(key).lists, to_check)
        _show(self._others, to_check)

    def show_all(self, to_check: dict[SubQueue | WorkerGroup, None]) -> None:
        """Show all lists, and add their sub-queues to *to_check*."""
        for yielding in self._yielding.values():
            _show(yielding.lists, to_check)
        self._yielding.clear()
        _show(self._others, to_check)


def task_to_lease(state: State, task: Task) -> Task | None:
    """The task to lease when *task* is next: *task* itself, unless its notification would not fit.

    In that case, return the notification that *task* waits for if it is in the same list, or None.
    """
    if task.spec.notify is None or not notification_space.holds_back(state, task):
        return task
    newest = notification_space.unfinished_newest(state)
    is_behind = newest is not None and list_of(task).tasks.get(newest.sort_key) is newest
    return newest if is_behind else None


def _widest_waiting(task: Task, limiter: Limiter, *, with_bundle: bool) -> TaskList:
    """The largest list around *task* in which all tasks need *limiter*."""
    lane = list_of(task)
    if not isinstance(lane, Lane):
        return lane
    if _is_shared(limiter):
        # A sub-queue that waits for the limiter itself does not have it in common with its bundle.
        is_common = with_bundle and lane.sub_queue not in limiter.waiters
        return lane.offered_in() if is_common else lane.sub_queue
    tenant_bundle = lane.bundled_in
    if with_bundle and tenant_bundle is not None and tenant_bundle in limiter.waiters:
        return tenant_bundle
    return lane


def _is_shared(limiter: Limiter) -> bool:
    """Whether all tenants share *limiter*. A per-tenant limit has a limiter for each."""
    return limiter.siblings is None


def _hide(task_list: TaskList, hidden: list[TaskList]) -> None:
    task_list.is_yielding = True
    task_list.refresh()
    hidden.append(task_list)


def _show(hidden: list[TaskList], to_check: dict[SubQueue | WorkerGroup, None]) -> None:
    for task_list in hidden:
        task_list.is_yielding = False
        task_list.refresh()
        to_check[task_list.offered_in()] = None
    hidden.clear()


def _place_of(task: Task) -> tuple[int, tuple[int, int, int]]:
    return savings.order_of(task), weighted_order(task)

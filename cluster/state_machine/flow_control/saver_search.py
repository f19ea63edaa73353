"""Finds the *saver*, the earlier task for which a limit's free units are saved (`savings.py`).

The search does not visit all tasks that wait for the limit. It changes nothing, and its results do
not depend on which lists the scheduler pass has hidden or opened.

`savings.py` decides about each candidate. At a per-tenant limit, the candidates are the first tasks
of all lanes. At a shared limit, each sub-queue has one candidate: its first task that no per-tenant
reason holds back. `records/ready/sub_queues.py` explains lanes, sub-queues and bundles.
A limiter is per tenant if it has `siblings`, and otherwise shared.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.base.values.rule_versions import ONE_ORDER_FROM, SAVINGS_FROM
from quorate.cluster.state_machine.flow_control import lines, savings
from quorate.cluster.state_machine.flow_control.savings import Claim, Saving, first_of, is_ahead
from quorate.cluster.state_machine.memory import notification_space
from quorate.cluster.state_machine.records.limiters import Limiter, Waiter
from quorate.cluster.state_machine.records.ready.sub_queues import (
    Bundle,
    BundleEntry,
    Lane,
    LimitedSubQueue,
    QueuePartition,
    TaskList,
)
from quorate.cluster.state_machine.records.ready.tenant_bundles import TenantBundle
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.sorted_records import Ordered
from quorate.cluster.state_machine.state import State

SEARCHES_MAX = 1  # After this many searches at a shared limit, all its savers are listed at once.


class Findings:
    """A cache of what searches have found since the last lease. It changes no result."""

    __slots__ = ("latest", "savings", "searches")

    def __init__(self) -> None:
        self.latest: Saving | None = None  # It is tried first: many tasks yield to one saver.
        self.searches: dict[Limiter, int] = {}  # How often each limiter was searched.
        # All savings against a task that is behind all others. The key is the limiter, the units
        # that the task needs of that limiter, and the units that it needs of all limits.
        self.savings: dict[tuple[Limiter, int, int], list[Saving]] = {}


def saving_against(state: State, task: Task, findings: Findings | None = None) -> Saving | None:
    """The saving that keeps *task* from starting; None if it may start.

    *task* must wait in a sub-queue, and all its limiters must admit it.
    """
    findings = findings or Findings()
    if state.machine_version < ONE_ORDER_FROM:
        saving = _former_saving(state, task, findings.latest)
    else:
        saving = _per_tenant_saving(state, task, findings.latest)
        saving = saving or _shared_saving(state, task, findings)
    findings.latest = saving or findings.latest
    return saving


def holds_back_rider(state: State, task: Task) -> bool:
    """Whether *task* would take saved units if it joined a batch."""
    for limiter, units in state.flow.limiters_of(task.spec):
        claim = Claim(task, limiter, units, is_rider=True)
        if limiter.concurrency is not None and (
            _known_saving(state, None, claim) or _savings_at(state, claim)
        ):
            return True
    return False


def still_saves(state: State, saver: Task, claim: Claim) -> bool:
    """Whether a task that is still the first of its lane is a saver against *claim*."""
    lane = savings.list_of(saver)
    assert isinstance(lane, Lane), "a saver has limits, so it waits in a lane"
    is_candidate = claim.limiter.siblings is not None or _candidate(state, lane.sub_queue) is saver
    return is_candidate and savings.saving_by(state, saver, claim) is not None


def _per_tenant_saving(state: State, task: Task, latest: Saving | None) -> Saving | None:
    for limiter, units in state.flow.limiters_of(task.spec):
        if limiter.siblings is not None:
            claim = Claim(task, limiter, units)
            saving = _known_saving(state, latest, claim) or _earliest(_savings_at(state, claim))
            if saving is not None:
                return saving
    return None


def _shared_saving(state: State, task: Task, findings: Findings) -> Saving | None:
    for limiter, units in state.flow.limiters_of(task.spec):
        if limiter.siblings is None:
            claim = Claim(task, limiter, units)
            saving = _known_saving(state, findings.latest, claim) or _search(state, claim, findings)
            if saving is not None:
                return saving
    return None


def _search(state: State, claim: Claim, findings: Findings) -> Saving | None:
    """Find a saving at a shared limit. Repeated searches share one list of all its savings.

    The cost of a search grows with the number of queues with tenants, and each may need a search.
    """
    limiter = claim.limiter
    count = findings.searches[limiter] = findings.searches.get(limiter, 0) + 1
    if count <= SEARCHES_MAX:
        return _earliest(_savings_at(state, claim))
    key = limiter, claim.units, savings.demand_of(claim.task)
    if key not in findings.savings:
        findings.savings[key] = _savings_at(state, claim._replace(is_last=True))
    return _earliest([saving for saving in findings.savings[key] if _is_before(saving, claim.task)])


def _is_before(saving: Saving, task: Task) -> bool:
    saver = saving.saver
    return saver is None or savings.is_suspect(saver) or savings.may_save_against(saver, task)


def _known_saving(state: State, latest: Saving | None, claim: Claim) -> Saving | None:
    """A saving that needs no search."""
    if claim.limiter in state.flow.postponed:
        return Saving(claim.limiter, claim.units, None)
    return _repeated_saving(state, latest, claim)


def _repeated_saving(state: State, latest: Saving | None, claim: Claim) -> Saving | None:
    """A saving that was found for another task, if it holds against *claim* too."""
    if latest is None or latest.saver is None or latest.limiter is not claim.limiter:
        return None
    task_list = latest.saver.spec.task_list
    if task_list is None or task_list.tasks.first is not latest.saver:
        return None
    return savings.saving_by(state, latest.saver, claim)


def _savings_at(state: State, claim: Claim) -> list[Saving]:
    """Savings against *claim*: all of them if `claim.is_last`, else at least one if any exists."""
    found = [savings.saving_by_suspect(state, suspects, claim) for suspects in state.ready.suspects]
    limiter = claim.limiter
    # Without a rate, nothing is at risk if even the largest waiter would still fit after the claim.
    if limiter.rate is not None or not limiter.has_capacity(claim.units + limiter.largest):
        for waiter, units in _waiters_ahead(state, claim):
            found.extend(_savings_in(state, waiter, units, claim))
    return [saving for saving in found if saving is not None]


def _earliest(found: list[Saving]) -> Saving | None:
    """The saving with the earliest saver. The order of *found* may differ between nodes."""
    return min(found, key=_by_saver) if found else None


def _by_saver(saving: Saving) -> int:
    return 0 if saving.saver is None else saving.saver.sort_key


def _waiters_ahead(state: State, claim: Claim) -> list[tuple[Waiter, int]]:
    """The limiter's waiters that are ahead of *claim*, and perhaps others, with their units."""
    task, limiter = claim.task, claim.limiter
    waiters: list[Waiter] = []
    for owner, in_order in limiter.sorted_lines.items():
        is_sorted = not claim.is_last and (owner is None or owner is task.spec.queue_record)
        for waiter in in_order:
            # The line of a queue's limiter has no tasks with limits.
            if isinstance(waiter, QueuePartition):
                break
            if is_sorted and (waiter.line_key or 0) > task.sort_key:
                break
            waiters.append(waiter)
    waiters.extend(limiter.unsorted)
    for queue, line in limiter.tenant_lines.items():
        if queue is task.spec.queue_record and len(line) >= lines.LINE_MIN and not claim.is_last:
            tenant_line = lines.TenantLine(limiter, state.flow.now_ms, queue)
            waiters.extend(tenant_line.waiters_before(savings.order_of(task)))
        else:
            waiters.extend(line)
    found: list[tuple[Waiter, int]] = []
    for waiter in waiters:
        units, _ = limiter.waiters[waiter]
        if isinstance(waiter, QueuePartition):
            for type_ in waiter.limited:
                found.extend([(sub_queue, units) for sub_queue in waiter.limited_of(type_)])
        else:
            found.append((waiter, units))
    return found


def _savings_in(state: State, waiter: Waiter, units: int, claim: Claim) -> list[Saving | None]:
    if isinstance(waiter, Bundle):
        if waiter.partition.is_paused or not savings.has_worker(waiter, with_slot=units == 1):
            return []
        return _savings_in_bundle(state, waiter, claim)
    if isinstance(waiter, TenantBundle):
        lanes = _tenant_lanes_ahead(waiter, claim.task)
        return [savings.saving_by(state, first_of(lane), claim) for lane in lanes]
    assert isinstance(waiter, TaskList), "only partitions, lanes and sub-queues have limiters"
    saver = _candidate(state, waiter) if isinstance(waiter, LimitedSubQueue) else first_of(waiter)
    return [] if saver is None else [savings.saving_by(state, saver, claim)]


def _savings_in_bundle(state: State, bundle: Bundle, claim: Claim) -> list[Saving | None]:
    bundle.partition.sorted_sub_queues()  # For its side effect: it brings the order up to date.
    if state.machine_version < ONE_ORDER_FROM:
        lanes = _former_lanes_ahead(bundle, claim)
        return [savings.saving_by(state, first_of(lane), claim) for lane in lanes]
    blocked = _candidates_ahead(state, bundle, bundle.blocked, claim)
    found = [savings.saving_by(state, saver, claim) for saver in blocked]
    for saver in _candidates_ahead(state, bundle, bundle.in_order, claim):
        # The open members wait for the same limits, so they differ only in their age and turn.
        if not savings.units_at_risk(state, saver, claim):
            break
        found.append(savings.saving_by(state, saver, claim))
        if (found[-1] is not None and not claim.is_last) or not bundle.queue.is_shared_fairly:
            break
    return found


def _candidates_ahead(
    state: State, bundle: Bundle, entries: Ordered[BundleEntry], claim: Claim
) -> Iterator[Task]:
    """The candidates in *entries* that are ahead of *claim*, and perhaps others."""
    last = _walk_end(bundle, claim)
    for entry in entries:
        is_behind = True
        for member in _members_ahead(entry, last):
            is_behind = False
            saver = _candidate(state, member)
            if saver is not None:
                yield saver
        if is_behind:
            return


def _walk_end(bundle: Bundle, claim: Claim) -> Task | None:
    """The task at which a walk through the bundle may end; None if it must see all members."""
    # The order within a queue that is shared fairly says nothing about the order between queues.
    is_sorted = bundle.queue is claim.task.spec.queue_record or not bundle.queue.is_shared_fairly
    return claim.task if is_sorted and not claim.is_last else None


def _members_ahead(entry: BundleEntry, task: Task | None) -> Iterator[LimitedSubQueue]:
    """The sub-queues of the entry's lanes that are ahead of *task*; of all lanes if it is None."""
    for lane in entry.in_order:
        if task is not None and not is_ahead(first_of(lane), task):
            return
        yield lane.sub_queue
        if lane.sub_queue is entry:  # The entry is one sub-queue, so its other lanes add nothing.
            return


def _candidate(state: State, sub_queue: LimitedSubQueue) -> Task | None:
    """The sub-queue's first task that only shared limits or the lack of a worker hold back."""
    lane = sub_queue.first_lane()
    if lane is None:
        return None
    if state.machine_version < ONE_ORDER_FROM or not _is_held_for_tenant(state, first_of(lane)):
        return first_of(lane)
    firsts = [first_of(open_lane) for open_lane in (*sub_queue.in_order, *sub_queue.grouped)]
    for task in sorted(firsts, key=savings.order_of):
        if not _is_held_for_tenant(state, task):
            return task
    return None


def _is_held_for_tenant(state: State, task: Task) -> bool:
    """Whether a task waits for a reason that does not apply to the same task of other tenants."""
    for limiter, units in state.flow.limiters_of(task.spec):
        if limiter.siblings is not None and not limiter.admits(units, state.flow.now_ms):
            return True
    if notification_space.holds_back(state, task):
        return True
    return _per_tenant_saving(state, task, None) is not None


def _tenant_lanes_ahead(lanes: TenantBundle, task: Task) -> list[TaskList]:
    """The lanes of one tenant that are ahead of *task*, and perhaps others."""
    is_sorted = lanes.queue is task.spec.queue_record or not lanes.queue.turns.weighted
    found: list[TaskList] = [*lanes.loose]
    for group in lanes.groups():
        for lane in group.in_order:
            if is_sorted and not is_ahead(first_of(lane), task):
                break
            found.append(lane)
    return found


def _former_saving(state: State, task: Task, latest: Saving | None) -> Saving | None:
    """`saving_against` before `ONE_ORDER_FROM`."""
    if state.machine_version < SAVINGS_FROM:
        return None
    claims = [Claim(task, limiter, units) for limiter, units in state.flow.limiters_of(task.spec)]
    for claim in claims:
        if _repeated_saving(state, latest, claim) is not None:
            return latest
    for claim in claims:
        saving = _earliest(_savings_at(state, claim))
        if saving is not None:
            return saving
    return None


def _former_lanes_ahead(bundle: Bundle, claim: Claim) -> list[TaskList]:
    """The lanes to check before `ONE_ORDER_FROM`. Of the open members, only the first counts."""
    last = _walk_end(bundle, claim)
    members: dict[LimitedSubQueue, None] = {}
    for entry in bundle.blocked:
        ahead = dict.fromkeys(_members_ahead(entry, last))
        if not ahead:
            break
        members.update(ahead)
    lanes = [bundle.first_lane(), *[member.first_lane() for member in members]]
    return [lane for lane in lanes if lane is not None]

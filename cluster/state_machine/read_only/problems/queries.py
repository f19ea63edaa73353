"""The queries for the list of problems, and for the reasons why tasks wait."""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import NamedTuple

from quorate.cluster.state_machine.model import PENDING, arrival_of
from quorate.cluster.state_machine.queries import Query, Sees
from quorate.cluster.state_machine.read_only.problems import (
    endless,
    failing_workers,
    limited_steps,
    progress,
    retrying,
    stuck,
    troubled_workers,
    unread_signals,
)
from quorate.cluster.state_machine.read_only.problems.census import (
    CHUNK,
    Census,
    Problems,
    Tally,
    Viewpoint,
    Work,
    next_step_of,
)
from quorate.cluster.state_machine.read_only.problems.observations import Observations
from quorate.cluster.state_machine.read_only.searches.waiting import waiting
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task, key_of, tenant_of
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue, of_optional_queue
from quorate.cluster.state_machine.state import State

_REASON_WORK = 40
# The spec, whether another task has the key, whether the task has never run, and its tenant.
_WaitKey = tuple[SharedSpec, bool, bool, str | None]


class Troubles(NamedTuple):
    """What is wrong with unfinished tasks and with workers."""

    found: Problems
    retrying: dict[retrying.Group, retrying.Retrying]
    unchecked: list[str]  # The kinds of problems that may be undercounted.


@dataclass(frozen=True, slots=True)
class CountTroubles(Query[Census[Troubles]]):
    """One step of the count. Repeat it with its result as the cursor, until that is done."""

    elapsed_ms: int = 0  # The time since the newest log entry.
    cursor: Census[Troubles] | None = None
    sees: Sees | None = None
    observations: Observations = field(default_factory=Observations)  # The count updates them.
    only_observes: bool = False  # If true, the result stays empty.


@answers(CountTroubles, scope=no_queue, hides=Hides.RECORDS)
def count_troubles(state: State, query: CountTroubles) -> Census[Troubles]:
    view = Viewpoint(state, query.elapsed_ms, query.sees)
    empty = Troubles(found={}, retrying={}, unchecked=[])
    return next_step_of(query.cursor, view, empty, partial(_count_troubles, query))


class Reason(Tally):
    """The pending tasks that have the same `waiting_for`."""

    __slots__ = ("detail",)

    def __init__(self, detail: str) -> None:
        super().__init__()
        self.detail = detail  # That of the first task that was examined.


class Waits(NamedTuple):
    """The pending tasks, by what they wait for and by their tenants."""

    reasons: dict[str, Reason]
    tenants: dict[str, Tally]


@dataclass(frozen=True, slots=True)
class CountWaiting(Query[Census[Waits]]):
    """One step of the count, like `CountTroubles`. It examines each pending task."""

    queue: str | None = None
    elapsed_ms: int = 0
    cursor: Census[Waits] | None = None
    sees: Sees | None = None


@answers(CountWaiting, scope=of_optional_queue, hides=Hides.RECORDS)
def count_waiting(state: State, query: CountWaiting) -> Census[Waits]:
    view = Viewpoint(state, query.elapsed_ms, query.sees)
    return next_step_of(query.cursor, view, Waits({}, {}), partial(_count_waiting, query.queue))


def _count_troubles(query: CountTroubles, view: Viewpoint, troubles: Troubles) -> Work:
    running = yield from query.observations.update(view)
    limited = yield from limited_steps.observe(view, query.observations)
    if query.only_observes:
        return
    judge = progress.Judge(view, troubles.found, query.observations, running)
    yield from judge.prepare()
    yield from stuck.count(view, troubles.found, judge)
    yield from retrying.count(view, troubles.retrying, troubles.found, judge)
    yield from failing_workers.count(view, troubles.found)
    yield from judge.conclude()
    yield from stuck.count_key_lines(view, troubles.found, judge)
    yield from judge.judge_backlogs()
    yield from limited_steps.judge(view, troubles.found, query.observations, limited)
    yield from endless.count(view, troubles.found, judge)
    yield from unread_signals.count(view, troubles.found)
    yield from troubled_workers.count(view, troubles.found)
    if judge.has_assumed:
        troubles.unchecked.extend((progress.STALLED, progress.LONG_RUNS))


def _count_waiting(name: str | None, view: Viewpoint, waits: Waits) -> Work:
    queues = [queue for queue in view.state.tables.queues if name in (None, queue.name)]
    for queue in [queue for queue in queues if queue.by_status[PENDING]]:
        if view.sees(queue.name):
            yield from _waiting_in(view, waits, queue)


def _waiting_in(view: Viewpoint, waits: Waits, queue: Queue) -> Work:
    """Tasks that are alike wait for the same thing, so only the first of them is examined."""
    tallies: dict[_WaitKey, tuple[Reason, Tally | None]] = {}
    newest = view.state.newest_arrival
    for priority, level in list(queue.pending.items()):
        tasks = list(islice(level, CHUNK))
        while tasks:
            alike: dict[_WaitKey, list[Task]] = {}
            for task in tasks:
                is_behind = not task.has_key and key_of(task) is not None
                key = task.spec, is_behind, task.run is None, tenant_of(task)
                alike.setdefault(key, []).append(task)
            tallies_before = len(tallies)
            for key, same in alike.items():
                if key not in tallies:
                    tallies[key] = _tallies(view, waits, same[0])
                for tally in filter(None, tallies[key]):
                    tally.add(same[0], len(same), view.due_since_ms(same[0]))
            last = tasks[-1].sort_key
            yield len(tasks) + 4 * len(alike) + _REASON_WORK * (len(tallies) - tallies_before)
            # Tasks that arrive meanwhile are left out, so that the count ends.
            later = islice(level.after(last), CHUNK)
            tasks = [task for task in later if arrival_of(task.sort_key, priority) <= newest]


def _tallies(view: Viewpoint, waits: Waits, task: Task) -> tuple[Reason, Tally | None]:
    reason, detail = waiting(view.state, task)
    assert reason is not None, "a pending task must wait for something"
    if reason not in waits.reasons:
        # The usual detail has the key, which is the task's content.
        text = "another task has the key" if reason == "key" else detail
        waits.reasons[reason] = Reason(text or "")
    tenant = tenant_of(task)
    of_tenant = None if tenant is None else waits.tenants.setdefault(tenant, Tally())
    return waits.reasons[reason], of_tenant

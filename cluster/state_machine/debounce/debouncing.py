"""Debounce: a newer submission replaces the data of its key's waiting task, and delays that task.

A task that was ever leased must not change, so the submission then adds another task. All tasks of
one debounced key have the same ordering key, which the gateway derives. So they run one at a time.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.base.values import payloads
from quorate.base.values.constants import DEBOUNCE_AHEAD_US
from quorate.base.values.frozen_texts import FieldDetail
from quorate.base.values.new_task import NO_EXTRAS, Debounce, NewTask
from quorate.base.values.rule_versions import DEBOUNCE_FROM
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.commands import Refusal, Refused, too_early
from quorate.cluster.state_machine.debounce.records import (
    DebounceKey,
    DebounceKeys,
    Rank,
    Slot,
    slot_of,
    tail_of,
)
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import (
    ARRIVAL_STEP,
    PENDING,
    SCHEDULED,
    arrival_of,
    sort_key_of,
)
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import at_most_once, transitions, uploads
from quorate.cluster.state_machine.type_options.records import OptionsByType

_US_PER_SECOND: Final = 1_000_000


class Forecast:
    """Predicts what the debounced submissions of one command will do. `State` is only read."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._ranks: dict[Slot, Rank] = {}  # Of the keys that the command has changed so far.
        self.replacing: list[NewTask] = []  # The submissions that will replace a task's data.
        self.memory = 0  # The bytes of memory that these and the records of new keys will need.
        self.stored = 0  # The bytes by which the stored bodies will grow.

    def refusal(self, new: NewTask, existing: Task | NewTask | None) -> Refused | None:
        """Why *new* is refused, if it is. *existing* is the earlier task with its id, if any.

        An id may be used again only by a repetition: for the same key, and with nothing newer.
        """
        state, slot = self._state, slot_of(new)
        if refused := _refusal(state, _options_of(new)):
            return refused
        if existing is None:
            return None
        newest = self._newest_rank(slot)
        is_same_key = slot_of(existing) == slot
        if is_same_key and (newest is None or _rank_after(state, new, newest) is None):
            return None
        return Refused(Refusal.ID_CONFLICT, f"the id {new.id} is in use: use another id")

    def adds_task(self, new: NewTask) -> bool:
        """Add *new*, whose id is unused, to the forecast. Return whether it will become a task.

        Call this once for each submission, in order: each affects the answers for later ones.
        """
        state, slot = self._state, slot_of(new)
        newest = self._newest_rank(slot)
        rank = _rank_after(state, new, newest)
        if rank is None:
            return False
        record = state.of(DebounceKeys).find(slot)
        waiting = None if record is None else _unstarted(state, record)
        adds = waiting is None and slot not in self._ranks
        self._ranks[slot] = rank
        if newest is None:
            self.memory += sizes.DEBOUNCE_KEY_BYTES
        if not adds:
            self._count_growth(new, waiting)
        return adds

    def _newest_rank(self, slot: Slot) -> Rank | None:
        record = self._state.of(DebounceKeys).find(slot)
        return self._ranks.get(slot, None if record is None else record.rank)

    def _count_growth(self, new: NewTask, waiting: Task | None) -> None:
        memory = sizes.new_blob_bytes(new.payload, DEBOUNCE_FROM)
        memory += sizes.extras_bytes(new.extras or NO_EXTRAS)
        stored = len(new.payload) if len(new.payload) > payloads.INLINE_BYTES_MAX else 0
        if waiting is not None:
            memory -= _replaceable_bytes(waiting)
            stored -= payloads.stored_size(waiting.payload)
        self.memory += max(0, memory)
        self.stored += max(0, stored)
        self.replacing.append(new)


def earlier_ids(state: State, submissions: Sequence[NewTask]) -> list[str]:
    """The ids of the tasks, possibly archived, that outdated submissions get as their reply."""
    ids = []
    debounced = [new for new in submissions if (new.extras or NO_EXTRAS).debounce is not None]
    for new in state.of(OptionsByType).apply(tuple(debounced)):
        record = state.of(DebounceKeys).find(slot_of(new))
        if record is not None and _rank_after(state, new, record.rank) is None:
            ids.append(record.task_id)
    return ids


def begin(state: State, new: NewTask, task: Task) -> None:
    """Make the *task* that was added for *new* the newest of its key."""
    former = state.of(DebounceKeys).find(slot_of(task))
    rank = _rank_after(state, new, None if former is None else former.rank)
    assert rank is not None, "an outdated submission must not add a task"
    if former is None:
        state.bytes_used += sizes.DEBOUNCE_KEY_BYTES
    alias = "" if former is None else former.last_alias
    _store_record(state, new, DebounceKey(slot_of(task), rank, task.id, task.number, alias))


def merge(state: State, new: NewTask) -> str:
    """Apply a submission that adds no task. Return the id of the newest task of its key."""
    record = state.of(DebounceKeys).find(slot_of(new))
    assert record is not None, "the first submission of a key must add a task"
    rank = _rank_after(state, new, record.rank)
    if rank is not None:
        task = _unstarted(state, record)
        assert task is not None, "a newer submission must add a task if none waits"
        _replace(state, task, new)
        state.newest_arrival += ARRIVAL_STEP
        record = record._replace(rank=rank, replaced_arrival=state.newest_arrival)
    elif new.id != record.rank.submission_id:
        why = f"task {record.task_id} has newer data than submission {new.id}"
        state.emit_cluster_event("submission_outdated", queue=new.spec.queue, detail=why)
    _store_record(state, new, record)
    return record.task_id


def _options_of(new: NewTask) -> Debounce:
    debounce = (new.extras or NO_EXTRAS).debounce
    assert debounce is not None, "the submission must be debounced"
    return debounce


def _now_us(state: State) -> int:
    return calendar.date_ms(state, state.now.wall_ms) * 1_000


def _refusal(state: State, debounce: Debounce) -> Refused | None:
    """A time in the future is refused, because all submissions until then would seem older."""
    if state.machine_version < DEBOUNCE_FROM:
        return too_early(state.machine_version, "debounce", DEBOUNCE_FROM)
    if debounce.made_us is None:
        return None
    ahead_us = debounce.made_us - _now_us(state)
    if ahead_us <= DEBOUNCE_AHEAD_US:
        return None
    message = (
        f"is {-(-ahead_us // _US_PER_SECOND):,} s ahead of the cluster's clock, the "
        f"limit is {DEBOUNCE_AHEAD_US // _US_PER_SECOND} s; correct the clocks"
    )
    return Refused(Refusal.CLOCK_AHEAD, FieldDetail("debounce_at", message).to_text())


def _rank_after(state: State, new: NewTask, newest: Rank | None) -> Rank | None:
    """The rank of *new* if it is newer than *newest*, or else None.

    Versions decide if both have one, and otherwise times do.
    """
    debounce, now_us = _options_of(new), _now_us(state)
    made_us = now_us if debounce.made_us is None else debounce.made_us
    rank = Rank(debounce.version, made_us, new.id)
    if newest is None:
        return rank
    is_same_version = rank.version == newest.version
    if is_same_version and new.id == newest.submission_id and debounce.made_us is None:
        return None  # The newest submission was delivered again.
    if rank.version is not None and newest.version is not None:
        # A version whose task was abandoned may be submitted anew, but not by a late delivery.
        is_later = debounce.made_us is None or made_us > newest.seen_us
        is_wanted_again = is_same_version and newest.is_abandoned and is_later
        return rank if rank.version > newest.version or is_wanted_again else None
    if newest.made_us > now_us + DEBOUNCE_AHEAD_US:  # The clocks have been set back since.
        return rank
    if debounce.made_us is None:  # Without a time of its own, the last to arrive is the newest.
        return Rank(rank.version, max(made_us, newest.made_us + 1), new.id)
    return rank if (made_us, new.id) > (newest.made_us, newest.submission_id) else None


def _unstarted(state: State, record: DebounceKey) -> Task | None:
    """The task of *record*, if it is unfinished and no worker has seen its data."""
    task = state.task(record.task_id) if record.until_ms is None else None
    return task if task is None or task.run is None or task.run.lease_token is None else None


def _store_record(state: State, new: NewTask, record: DebounceKey) -> None:
    """Store *record*, after noting in it the alias and the time of the submission *new*."""
    if new.id > record.last_alias and tail_of(new.id) == tail_of(record.slot[1]):
        record = record._replace(first_alias=record.first_alias or new.id, last_alias=new.id)
    debounce, rank = _options_of(new), record.rank
    # `Forecast` can ignore `seen_us`: a later submission of an abandoned version adds a task.
    if debounce.version == rank.version and (debounce.made_us or 0) > rank.seen_us:
        record = record._replace(rank=rank._replace(seen_us=debounce.made_us or 0))
    state.of(DebounceKeys).put(record)


def _due_ms(state: State, task: Task, debounce: Debounce) -> int:
    due_ms = state.now.wall_ms + debounce.wait_ms
    if debounce.max_ms is None:
        return due_ms
    return min(due_ms, task.created.wall_ms + debounce.max_ms)


def _replace(state: State, task: Task, new: NewTask) -> None:
    """Give *task* the data and options of *new*. Once `max_ms` is over, it is delayed no more."""
    now_ms, ttl_ms = state.now.wall_ms, new.spec.policy.ttl_ms
    task.run_at_ms = due_ms = _due_ms(state, task, _options_of(new))
    task.expires_at_ms = None if ttl_ms is None else max(now_ms, due_ms) + ttl_ms
    if task.status is PENDING and due_ms > now_ms:
        transitions.move(state, task, SCHEDULED)
        state.emit_event("scheduled", task)
        if task.has_key:
            transitions.release_key(state, task)
    new = new._replace(spec=at_most_once.marked(state, new.spec))
    if new.spec != task.spec.plain:
        _replace_spec(state, task, new)
    _replace_data(state, task, new)
    transitions.set_timer(state, task)
    state.emit_event("debounced", task)


def _replace_spec(state: State, task: Task, new: NewTask) -> None:
    if task.status is SCHEDULED:
        quota.change_spec(state, task, new.spec)
        return
    # The scheduler files a pending task under its spec.
    arrival = arrival_of(task.sort_key, task.spec.priority)
    transitions.move(state, task, SCHEDULED)
    quota.change_spec(state, task, new.spec)
    transitions.move(state, task, PENDING, sort_key_of(arrival, new.spec.priority))


def _replace_data(state: State, task: Task, new: NewTask) -> None:
    state.bytes_used -= _replaceable_bytes(task)
    state.disk.bytes_used -= payloads.stored_size(task.payload)
    if new.spec.is_large:
        task.payload = uploads.take(state, uploads.owner_of(new), new.payload)
    else:
        task.payload = state.store(new.payload)
    task.extras = new.extras
    state.bytes_used += _replaceable_bytes(task)
    state.disk.bytes_used += payloads.stored_size(task.payload)


def _replaceable_bytes(task: Task) -> int:
    return sizes.blob_bytes(task.payload) + sizes.extras_bytes(task.extras or NO_EXTRAS)

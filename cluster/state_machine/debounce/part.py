"""The debounced keys as a part of the state, and the query that reads them. It changes no task."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice
from typing import NamedTuple

from quorate.base.values.new_task import DEFAULT_NAMESPACE
from quorate.cluster.state_machine.debounce.records import DebounceKey, DebounceKeys, Rank
from quorate.cluster.state_machine.parts import (
    RECORDS_MAX,
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    Section,
    Timer,
    batches,
)
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue
from quorate.cluster.state_machine.state import State


class Merged(NamedTuple):
    """The task that has the data of a submission, or newer data."""

    task_id: str
    queue: str


@dataclass(frozen=True, slots=True)
class GetMerged(Query[Merged | None]):
    """The task for an *alias*: the id that an outbox has given to a debounced submission.

    An alias begins with the time of the submission, and ends with the last digits of the debounced
    key. So the cluster finds the task without storing every alias.
    """

    alias: str
    must_have_joined: bool = False  # If true, a later task of the key does not count.


@answers(GetMerged, scope=no_queue, hides=Hides.RESULT)
def get_merged(state: State, query: GetMerged) -> Merged | None:
    """None if neither this nor a later submission has arrived, or if several keys match."""
    records = state.of(DebounceKeys).with_tail_of(query.alias).values()
    matching = [record for record in records if record.last_alias >= query.alias]
    if len(matching) != 1:
        return None
    record = matching[0]
    task = state.task(record.task_id)
    is_id_reused = task is not None and task.number != record.task_number
    has_joined = record.first_alias != "" and record.first_alias <= query.alias
    if is_id_reused or (query.must_have_joined and not has_joined):
        return None
    return Merged(record.task_id, queue=record.slot[0])


def _dump(state: State) -> Contents:
    return batches(((DEFAULT_NAMESPACE, *slot), *rest) for slot, *rest in state.of(DebounceKeys))


def _load(loading: Loading, *rows: Row) -> None:
    for slot, rank, *others in rows:
        loading.state.of(DebounceKeys).put(DebounceKey(slot[1:], Rank(*rank), *others))


def _free(state: State) -> Iterator[None]:
    while records := list(islice(state.of(DebounceKeys), RECORDS_MAX)):
        for record in records:
            state.of(DebounceKeys).remove(record)
        yield


def _next_ms(state: State) -> int | None:
    first = state.of(DebounceKeys).expiring.first
    return None if first is None else first.until_ms


def _forget_due(state: State) -> bool:
    first = state.of(DebounceKeys).expiring.first
    if first is None or (first.until_ms or 0) > state.now.cluster_ms:
        return False
    state.of(DebounceKeys).remove(first)
    state.bytes_used -= sizes.DEBOUNCE_KEY_BYTES
    return True


DEBOUNCE_KEYS = Part(
    records=DebounceKeys,
    sections=(Section("debounce_keys", _dump, _load),),
    free=_free,
    timers=(Timer(Clock.CLUSTER, _next_ms, _forget_due),),
    task_opened=lambda state, task: state.of(DebounceKeys).opened(task),
    task_ended=lambda state, task: state.of(DebounceKeys).ended(task, state.now.cluster_ms),
    needs_extras=True,
)

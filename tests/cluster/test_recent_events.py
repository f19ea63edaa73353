"""Events that a node stores by column are read back unchanged."""

from __future__ import annotations

import random
import tracemalloc

import pytest

from quorate.base.values.events import Event, Position
from quorate.cluster.replication.recent_events import PLAIN_EVENTS, History
from quorate.cluster.settings import KEPT_EVENTS


def random_group(rng, index):
    """The events of one or two entries. Some columns have one value, others several."""
    queues, workers = rng.choice([("q",), ("q", "r")]), rng.choice([(None,), (None, "w")])
    return tuple(
        Event(at, offset, 1, 5, "leased", f"t{offset}", rng.choice(queues), None, worker)
        for at in range(index, index + rng.randint(1, 2))
        for offset, worker in enumerate(rng.choices(workers, k=rng.randint(1, 40)))
    )


def test_old_events_are_read_as_they_were_added():
    rng = random.Random(1)
    groups = [random_group(rng, index) for index in range(1, 400, 2)]
    history = History(Position(0, 0), events_max=KEPT_EVENTS)

    for group in groups:
        history.add(group)

    assert sum(map(len, groups)) > 3 * PLAIN_EVENTS
    assert [history[number] for number in range(history.end)] == groups
    assert [history.find(group[-1].position) for group in groups] == list(range(1, 201))


def test_events_from_before_a_restart_do_not_replace_later_ones():
    rng = random.Random(2)
    groups = [random_group(rng, index) for index in range(1, 400, 2)]
    history = History(Position(0, 0), events_max=KEPT_EVENTS)
    for group in groups[:100]:
        history.add(group)

    history.restart(groups[99][-1].position)
    for group in groups[100:]:
        history.add(group)

    assert [history[number] for number in range(history.first, history.end)] == groups[100:]


@pytest.mark.slow
def test_an_old_event_of_a_batch_takes_little_memory():
    ids = [f"t{number}" for number in range(500)]
    history = History(Position(0, 0), events_max=KEPT_EVENTS)

    tracemalloc.start()
    for index in range(1, 101):
        history.add(tuple(Event(index, n, 1, 5, "submitted", id_) for n, id_ in enumerate(ids)))
    size, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert size / 50_000 < 40

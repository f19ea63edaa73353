"""How many tasks waited in each queue: what a node stores, shows and copies from others."""

import pytest

from quorate.gateway.server.queue_history import QUEUES_MAX, STEP_MS, STEPS_MAX, QueueHistory

NOW_MS = 1_800_000_000_000


def waiting(history, now_ms=NOW_MS):
    return {name: steps[-3:] for name, steps in history.serialize(now_ms)["waiting"].items()}


def test_a_step_shows_the_most_tasks_that_waited_in_it():
    history = QueueHistory()
    for count in (1, 5, 2):
        history.add(NOW_MS, {"images": count, "empty": 0})

    assert waiting(history) == {"images": [None, None, 5]}


def test_a_queue_that_was_empty_has_zeros_and_a_stopped_node_gaps():
    history = QueueHistory()
    history.add(NOW_MS, {"images": 1})
    history.add(NOW_MS + 2 * STEP_MS, {"mail": 2})

    assert waiting(history, NOW_MS + 2 * STEP_MS) == {"mail": [0, None, 2], "images": [1, None, 0]}


def test_it_keeps_an_hour_of_the_queues_with_the_most_waiting_tasks():
    history = QueueHistory()
    history.add(NOW_MS, {f"queue{number}": number + 1 for number in range(QUEUES_MAX + 1)})
    history.add(NOW_MS + STEP_MS, {"queue0": 1})

    assert len(waiting(history)) == QUEUES_MAX
    assert "queue0" not in waiting(history)
    history.add(NOW_MS + STEPS_MAX * STEP_MS, {})
    assert waiting(history, NOW_MS + STEPS_MAX * STEP_MS) == {"queue0": [None, None, 0]}


def test_a_restarted_node_takes_the_time_before_from_another():
    other, history = QueueHistory(), QueueHistory()
    other.add(NOW_MS - STEP_MS, {"images": 3})
    other.add(NOW_MS, {"images": 4})
    history.add(NOW_MS, {"images": 5})

    history.adopt(other.serialize(NOW_MS))

    assert waiting(history) == {"images": [None, 3, 5]}
    with pytest.raises(ValueError, match="'now' is not a time"):
        history.adopt({"until": "now", "waiting": {}})

"""A node's statistics for the last hour: how it counts, stores and copies them between nodes."""

from __future__ import annotations

from typing import Any

from quorate.cluster.replica import Replica
from quorate.gateway.delivery.notifier import Notifier
from quorate.gateway.server.history import (
    RATE_STEPS,
    STEP_MS,
    STEPS_MAX,
    History,
    Mark,
    Recorder,
    Step,
)

NOW_MS = 1_800_000_000_000
FIRST = NOW_MS // STEP_MS


def step(count: int) -> Step:
    return Step(count, count, 0, 0, 0, 0.0)


def history(*steps: tuple[int, int], started_ms: int = NOW_MS) -> History:
    made = History(Mark(started_ms, "node_started", "node1"))
    for number, count in steps:
        made.add(number, step(count))
    return made


def submitted(made: History) -> Any:
    shown: Any = made.serialize()
    return shown["steps"]["submitted"]


def test_it_keeps_an_hour() -> None:
    made = history(*((FIRST + number, number) for number in range(STEPS_MAX + 5)))

    assert submitted(made) == list(range(5, STEPS_MAX + 5))


def test_without_steps_it_ends_when_the_node_started() -> None:
    shown: Any = history().serialize()

    assert submitted(history()) == []
    assert shown["until"] == shown["marks"][0]["time"]


def test_a_time_without_steps_is_a_gap() -> None:
    assert submitted(history((FIRST, 1), (FIRST + 3, 4))) == [1, None, None, 4]


def test_a_restarted_node_takes_the_time_before_from_another() -> None:
    other = history((FIRST, 1), (FIRST + 1, 2), (FIRST + 2, 3), started_ms=NOW_MS - STEP_MS)
    made = history((FIRST + 2, 30), (FIRST + 3, 40), started_ms=NOW_MS + STEP_MS)

    made.adopt(other.serialize())

    shown: Any = made.serialize()
    assert submitted(made) == [1, 2, 30, 40]
    assert [mark["kind"] for mark in shown["marks"]] == ["node_started", "node_started"]
    assert shown["leader_since"] == other.serialize()["leader_since"]


def test_a_node_knows_the_election_that_it_saw_better_than_others() -> None:
    made = history((FIRST + 2, 30), started_ms=NOW_MS + STEP_MS)
    made.mark(Mark(NOW_MS + 2 * STEP_MS, "leader_changed", "node1"))

    made.adopt(history((FIRST, 1)).serialize())

    assert made.leader_since_ms == NOW_MS + 2 * STEP_MS


def test_marks_of_more_than_an_hour_ago_are_not_shown() -> None:
    shown: Any = history((FIRST, 1), (FIRST + STEPS_MAX + 1, 2)).serialize()

    assert shown["marks"] == []


async def test_a_step_counts_events_and_what_waits(replica: Replica) -> None:
    now = [NOW_MS]
    notifier = Notifier()
    recorder = Recorder(replica, notifier, clock_ms=lambda: now[0])
    notifier.event_counts["submitted"] += 3

    now[0] += STEP_MS
    await recorder.sample()

    assert submitted(recorder.history) == [3]


async def test_the_rate_of_a_queue_is_that_of_the_last_minute(replica: Replica) -> None:
    now = [NOW_MS]
    notifier = Notifier()
    recorder = Recorder(replica, notifier, clock_ms=lambda: now[0])

    for _ in range(RATE_STEPS):
        assert recorder.rate("images", "submitted") is None
        notifier.flows["images", "submitted"] += 20
        now[0] += STEP_MS
        await recorder.sample()

    assert recorder.rate("images", "submitted") == 2
    assert recorder.rate("images", "completed") == recorder.rate("mail", "submitted") == 0

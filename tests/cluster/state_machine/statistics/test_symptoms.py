"""Lapses count for an hour, and failed tasks for as long as they wait for a person."""

import pytest

from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.read_only.symptoms import (
    DEAD_LETTERS,
    FAILED_CHILDREN,
    GetSymptoms,
)
from quorate.cluster.state_machine.statistics.lapses import (
    EXPIRED,
    GROUPS_MAX,
    MISSED,
    SKIPPED,
    Group,
    Lapses,
)
from quorate.cluster.state_machine.tasks.commands import DeleteTask, Retry
from quorate.gateway.statistics import symptoms
from tests.cluster.state_machine.archive.archiving import TINY
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.schedules.schedules import MINUTE_MS, Planner
from tests.cluster.state_machine.workflows.conftest import new
from tests.cluster.state_machine.workflows.test_kept_children import plain
from tests.cluster.state_machine.workflows.test_resuming import Family


def found(driver, minutes=0, sees=None):
    """The symptoms so many minutes later, which must be the same after a snapshot."""
    query = GetSymptoms(driver.wall_ms + minutes * MINUTE_MS, sees)
    assert copy_of(driver.machine).answer(query) == driver.machine.answer(query)
    return driver.machine.answer(query)


def totals(driver, minutes=0):
    return {e["kind"]: e["count"] for e in symptoms.summarize(found(driver, minutes))["symptoms"]}


def test_each_expiry_counts_for_an_hour_although_its_task_is_gone(driver):
    for ids in ("ab", "c"):
        driver.submit(*ids, ttl_ms=1, retention_ms=1)
        driver.after(30 * MINUTE_MS)

    assert driver.find("a") is None
    assert [totals(driver, each).get(EXPIRED) for each in (30, 31, 60, 61)] == [3, 1, 1, None]


def test_occurrences_without_a_task_count_by_schedule():
    planner = Planner()
    planner.put()
    planner.leave_alone(3 * MINUTE_MS + 30_000)
    planner.pass_time(0)
    planner.pass_time(30_000)

    counts = {(each.kind, each.schedule): n for each, n in found(planner).counts.items()}
    assert counts == {(MISSED, "s"): 2, (SKIPPED, "s"): 1}


@pytest.mark.slow
def test_too_many_groups_keep_their_total_and_reassure_no_limited_token(driver):
    for number in range(GROUPS_MAX + 2):
        driver.submit(str(number), type=f"t{number}", ttl_ms=1)
    driver.after(1)

    series = [each.value for each in symptoms.metric(found(driver)).samples if each.value]
    assert len(found(driver).counts) == GROUPS_MAX + 1
    assert totals(driver) == {EXPIRED: GROUPS_MAX + 2}
    assert (len(series), sum(series)) == (symptoms.TYPES_MAX + 1, GROUPS_MAX + 2)
    assert found(driver, sees=lambda queue: queue != "default") == ({}, (EXPIRED,))


def test_only_the_minutes_of_an_hour_are_stored():
    lapses = Lapses()
    for minute in range(100):
        lapses.add(Group(EXPIRED), 1, minute * MINUTE_MS)

    assert list(lapses.minutes) == list(range(39, 100))


def with_failed_child(block_rows):
    leader = Family()
    leader.do(SetArchive(TINY._replace(block_rows=block_rows)))
    leader.block("a", new("c"))
    leader.give_up("c")
    leader.left_after(2_000)
    return leader


@pytest.mark.parametrize("block_rows", [0, 1])
@pytest.mark.parametrize(
    ("act", "left"),
    [
        (lambda leader: leader.succeed("a"), {}),
        (lambda leader: leader.do(Retry("c")), {}),
        (lambda leader: leader.do(DeleteTask("c")), {}),
        (lambda leader: leader.give_up("a"), {FAILED_CHILDREN: 1, DEAD_LETTERS: 1}),
    ],
)
def test_a_failed_child_counts_until_it_is_mended_or_handled(block_rows, act, left):
    leader = with_failed_child(block_rows)
    assert (totals(leader), leader.is_archived("c")) == ({FAILED_CHILDREN: 1}, bool(block_rows))

    act(leader)
    leader.left_after(2_000)

    assert totals(leader) == left


def test_a_child_that_is_released_while_it_waits_for_its_block_does_not_count_again():
    leader = with_failed_child(2)
    leader.succeed("a")
    assert not leader.is_archived("c")

    leader.block("b", plain("d"))
    leader.succeed("d")
    leader.left_after(2_000)

    assert (leader.is_archived("d"), totals(leader)) == (True, {})

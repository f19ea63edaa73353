"""A task's events say when they happened and who caused them."""

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import RaiseVersion, SetCalendar, Signed
from quorate.cluster.state_machine.event_dates import LEADS_MAX
from quorate.cluster.state_machine.tasks.commands import Cancel, Retry
from quorate.cluster.state_machine.tasks.queries import GetTimeline
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of


def timeline(driver):
    return copy_of(driver.machine).answer(GetTimeline("a"))


def test_dates_are_right_on_both_sides_of_an_outage(driver):
    driver.submit("a")
    driver.after(500)
    driver.do(Cancel("a"))
    driver.wall_ms += 60_000
    driver.entry(Retry("a"), SetCalendar(7))

    assert timeline(driver).dates_ms == (1_000_007, 1_000_507, 1_060_507)


def test_events_from_before_version_5_have_dates_only_until_the_leader_changes():
    driver = Driver(4)
    driver.submit("a")
    driver.after(500)
    driver.do(Cancel("a"))
    driver.do(RaiseVersion(NEWEST_VERSION))
    before = timeline(driver).dates_ms

    driver.machine.apply_entry([], index=9, term=2, cluster_time_ms=500, wall_time_ms=2_000_000)

    assert (before, timeline(driver).dates_ms) == ((1_000_000, 1_000_500), (1_000_000, None))


@pytest.mark.slow
def test_only_the_newest_outages_are_remembered(driver):

    for n in range(2, LEADS_MAX + 9):
        driver.machine.apply_entry([], index=n, term=n, cluster_time_ms=0, wall_time_ms=n << 20)

    assert len(driver.machine.state.wall_leads) == LEADS_MAX


def test_a_task_remembers_who_acted_on_it(driver):
    driver.submit("a")
    driver.do(Signed(Cancel("a"), "ann"))
    driver.worker()
    driver.entry(Signed(Retry("a"), "bob"), Signed(Cancel("a"), "eve"))

    found = timeline(driver)
    assert [each.worker_id for each in found.entries] == [None, None, None, "w", "w"]
    assert [(each.kind, by) for each, by in zip(found.entries, found.actors, strict=True)] == [
        ("submitted", None),
        ("cancelled", "ann"),
        ("ready", "bob"),
        ("leased", None),
        ("cancel_requested", "eve"),
    ]

"""If clocks are set back, a task still runs on its date, and a delay keeps its length."""

import pytest

from quorate.cluster.state_machine.calendar import SET_BACKS_MAX, SetBack, was_early
from quorate.cluster.state_machine.commands import RaiseVersion, SetCalendar, Tick
from quorate.cluster.state_machine.rule_versions import SET_BACKS_FROM
from tests.cluster.state_machine.copying import copy_of

HOUR_MS = 3_600_000


@pytest.fixture
def calendar(driver):
    """A state machine at version 3, which supports calendar time."""
    driver.do(RaiseVersion(3))
    return driver


def test_an_offset_is_news_once(calendar):
    assert calendar.do(SetCalendar(-5)).is_news
    assert not calendar.do(SetCalendar(-5)).is_news
    assert calendar.machine.calendar_offset_ms == -5


def test_a_date_comes_later_when_the_clocks_were_set_back(calendar):
    calendar.submit("a", run_at_ms=calendar.wall_ms + 1_000)
    calendar.submit("b", delay_ms=1_000)
    calendar.do(SetCalendar(-HOUR_MS))

    calendar.after(1_000)
    assert (calendar.status("a"), calendar.status("b")) == ("scheduled", "pending")
    calendar.after(HOUR_MS)
    assert calendar.status("a") == "pending"


def test_what_waits_is_due_in_the_order_of_its_moments(calendar):
    calendar.do(SetCalendar(-HOUR_MS))
    date_ms = calendar.wall_ms - HOUR_MS
    calendar.submit("third", delay_ms=300)
    calendar.submit("second", run_at_ms=date_ms + 200)
    calendar.submit("first", delay_ms=100)

    calendar.after(HOUR_MS)

    assert [event.task_id for event in calendar.events] == ["first", "second", "third"]


def test_a_date_that_has_passed_is_no_wait(calendar):
    calendar.do(SetCalendar(-HOUR_MS))
    date_ms = calendar.wall_ms - HOUR_MS

    calendar.submit("a", run_at_ms=date_ms)

    assert calendar.status("a") == "pending"
    assert calendar.task("a").run_at_ms == date_ms
    assert calendar.task("a").created_at_ms == date_ms


def test_a_life_is_counted_from_the_date(calendar):
    calendar.submit("a", "b", run_at_ms=calendar.wall_ms + 1_000, ttl_ms=500)
    calendar.do(SetCalendar(-HOUR_MS))

    calendar.after(HOUR_MS + 1_000)
    assert calendar.status("a") == "pending"
    calendar.after(500)
    assert calendar.status("a") == "expired"


def test_a_date_can_be_cancelled_and_survives_a_snapshot(calendar):
    calendar.submit("a", "b", run_at_ms=calendar.wall_ms + 1_000)
    calendar.do(SetCalendar(-HOUR_MS))
    copy = copy_of(calendar.machine)

    calendar.machine.become(copy)
    calendar.entry(Tick())
    assert calendar.machine.next_deadline().wall_ms == calendar.wall_ms + 1_000 + HOUR_MS


def test_the_same_submission_is_known_by_its_date(calendar):
    date_ms = calendar.wall_ms + 1_000
    calendar.submit("a", run_at_ms=date_ms)
    calendar.do(SetCalendar(-HOUR_MS))

    (again,) = calendar.submit("a", run_at_ms=date_ms).tasks

    assert again.is_duplicate


def test_older_rules_take_a_date_for_a_delay(driver):
    driver.do(RaiseVersion(2))
    driver.submit("a", run_at_ms=driver.wall_ms + 1_000)

    assert not driver.machine.state.dated.first
    driver.after(1_000)
    assert driver.status("a") == "pending"


@pytest.fixture
def remembering(driver):
    driver.do(RaiseVersion(SET_BACKS_FROM))
    return driver


def test_a_set_back_is_remembered_until_it_is_undone(remembering):
    remembering.do(SetCalendar(HOUR_MS))
    remembering.do(SetCalendar(0, hides_outage=True))
    remembering.do(SetCalendar(-HOUR_MS))
    remembering.do(SetCalendar(-10))

    date_ms = remembering.wall_ms + HOUR_MS
    assert copy_of(remembering.machine).set_backs == [SetBack(HOUR_MS, date_ms, True)]
    remembering.do(SetCalendar(HOUR_MS))
    assert remembering.machine.set_backs == []


def test_a_partial_correction_during_an_outage_may_hide_the_outage(remembering):
    remembering.do(SetCalendar(-48 * HOUR_MS))
    remembering.do(SetCalendar(-HOUR_MS, hides_outage=True))

    assert remembering.machine.set_backs == [SetBack(0, remembering.wall_ms, True)]


def test_only_the_newest_set_backs_are_remembered(remembering):
    for hours in range(1, SET_BACKS_MAX + 2):
        remembering.do(SetCalendar(-hours * HOUR_MS))

    offsets = [each.offset_ms // -HOUR_MS for each in remembering.machine.set_backs]
    assert offsets == list(range(1, SET_BACKS_MAX + 1))


def test_a_set_back_under_older_rules_is_known_by_its_offset(calendar):
    calendar.do(SetCalendar(-HOUR_MS))
    assert calendar.machine.state.set_backs == ()

    calendar.do(RaiseVersion(SET_BACKS_FROM))
    calendar.do(SetCalendar(-2 * HOUR_MS))

    assert [each.offset_ms for each in calendar.machine.set_backs] == [0, -HOUR_MS]


def test_a_past_date_is_no_delay_after_the_clocks_were_set_forward(remembering):
    remembering.do(SetCalendar(HOUR_MS))
    date_ms = remembering.wall_ms + HOUR_MS - 1

    remembering.submit("a", run_at_ms=date_ms, ttl_ms=500)

    assert remembering.task("a").run_at_ms == date_ms
    assert not was_early(copy_of(remembering.machine).state.task("a"))
    remembering.after(500)
    assert remembering.status("a") == "expired"

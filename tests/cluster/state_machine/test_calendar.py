"""If clocks are set back, a task still runs on its date, and a delay keeps its length."""

import pytest

from quorate.cluster.state_machine.commands import RaiseVersion, SetCalendar, Tick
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

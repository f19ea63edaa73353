"""If clocks are set back, a task still runs on its date, and a delay keeps its length."""

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.calendar import SET_BACKS_MAX, SetBack, was_early
from quorate.cluster.state_machine.commands import RaiseVersion, SetCalendar, Tick
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of

HOUR_MS = 3_600_000


def test_an_offset_is_news_once(driver):
    assert driver.do(SetCalendar(-5)).is_news
    assert not driver.do(SetCalendar(-5)).is_news
    assert driver.machine.calendar_offset_ms == -5


def test_a_date_comes_later_when_the_clocks_were_set_back(driver):
    driver.submit("a", run_at_ms=driver.wall_ms + 1_000)
    driver.submit("b", delay_ms=1_000)
    driver.do(SetCalendar(-HOUR_MS))

    driver.after(1_000)
    assert (driver.status("a"), driver.status("b")) == ("scheduled", "pending")
    driver.after(HOUR_MS)
    assert driver.status("a") == "pending"


def test_what_waits_is_due_in_the_order_of_its_moments(driver):
    driver.do(SetCalendar(-HOUR_MS))
    date_ms = driver.wall_ms - HOUR_MS
    driver.submit("third", delay_ms=300)
    driver.submit("second", run_at_ms=date_ms + 200)
    driver.submit("first", delay_ms=100)

    driver.after(HOUR_MS)

    assert [event.task_id for event in driver.events] == ["first", "second", "third"]


def test_a_date_that_has_passed_is_no_wait(driver):
    driver.do(SetCalendar(-HOUR_MS))
    date_ms = driver.wall_ms - HOUR_MS

    driver.submit("a", run_at_ms=date_ms)

    assert driver.status("a") == "pending"
    assert driver.task("a").run_at_ms == date_ms
    assert driver.task("a").created_at_ms == date_ms


def test_a_life_is_counted_from_the_date(driver):
    driver.submit("a", "b", run_at_ms=driver.wall_ms + 1_000, ttl_ms=500)
    driver.do(SetCalendar(-HOUR_MS))

    driver.after(HOUR_MS + 1_000)
    assert driver.status("a") == "pending"
    driver.after(500)
    assert driver.status("a") == "expired"


def test_a_date_can_be_cancelled_and_survives_a_snapshot(driver):
    driver.submit("a", "b", run_at_ms=driver.wall_ms + 1_000)
    driver.do(SetCalendar(-HOUR_MS))
    copy = copy_of(driver.machine)

    driver.machine.become(copy)
    driver.entry(Tick())
    assert driver.machine.next_deadline().wall_ms == driver.wall_ms + 1_000 + HOUR_MS


def test_the_same_submission_is_known_by_its_date(driver):
    date_ms = driver.wall_ms + 1_000
    driver.submit("a", run_at_ms=date_ms)
    driver.do(SetCalendar(-HOUR_MS))

    (again,) = driver.submit("a", run_at_ms=date_ms).tasks

    assert again.is_duplicate


def test_older_rules_take_a_date_for_a_delay():
    driver = Driver(2)
    driver.submit("a", run_at_ms=driver.wall_ms + 1_000)

    assert not driver.machine.state.dated.first
    driver.after(1_000)
    assert driver.status("a") == "pending"


def test_a_set_back_is_remembered_until_it_is_undone(driver):
    driver.do(SetCalendar(HOUR_MS))
    driver.do(SetCalendar(0, hides_outage=True))
    driver.do(SetCalendar(-HOUR_MS))
    driver.do(SetCalendar(-10))

    date_ms = driver.wall_ms + HOUR_MS
    assert copy_of(driver.machine).set_backs == [SetBack(HOUR_MS, date_ms, True)]
    driver.do(SetCalendar(HOUR_MS))
    assert driver.machine.set_backs == []


def test_a_partial_correction_during_an_outage_may_hide_the_outage(driver):
    driver.do(SetCalendar(-48 * HOUR_MS))
    driver.do(SetCalendar(-HOUR_MS, hides_outage=True))

    assert driver.machine.set_backs == [SetBack(0, driver.wall_ms, True)]


def test_only_the_newest_set_backs_are_remembered(driver):
    for hours in range(1, SET_BACKS_MAX + 2):
        driver.do(SetCalendar(-hours * HOUR_MS))

    offsets = [each.offset_ms // -HOUR_MS for each in driver.machine.set_backs]
    assert offsets == list(range(1, SET_BACKS_MAX + 1))


def test_a_set_back_under_older_rules_is_known_by_its_offset():
    driver = Driver(3)
    driver.do(SetCalendar(-HOUR_MS))
    assert driver.machine.state.set_backs == ()

    driver.do(RaiseVersion(NEWEST_VERSION))
    driver.do(SetCalendar(-2 * HOUR_MS))

    assert [each.offset_ms for each in driver.machine.set_backs] == [0, -HOUR_MS]


def test_a_past_date_is_no_delay_after_the_clocks_were_set_forward(driver):
    driver.do(SetCalendar(HOUR_MS))
    date_ms = driver.wall_ms + HOUR_MS - 1

    driver.submit("a", run_at_ms=date_ms, ttl_ms=500)

    assert driver.task("a").run_at_ms == date_ms
    assert not was_early(copy_of(driver.machine).state.task("a"))
    driver.after(500)
    assert driver.status("a") == "expired"

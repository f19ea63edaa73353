"""The due times of schedules, also when clocks change."""

from __future__ import annotations

from datetime import datetime
from itertools import islice
from zoneinfo import ZoneInfo

import pytest

from quorate.base.schedule_times import check_cron, moments, zone_of
from quorate.base.values.timing import Timing
from tests.steps import counting_steps

BERLIN = ZoneInfo("Europe/Berlin")


def ms(written: str) -> int:
    return round(datetime.fromisoformat(written).timestamp() * 1000)


def due(
    *cron: str, after: str, until: str | None = None, since: str | None = None, count: int = 3
) -> list[str]:
    timing = Timing(
        cron,
        None,
        BERLIN.key,
        since and ms(since),
        until and ms(until),  # type: ignore[arg-type]
    )
    found = islice(moments(timing, after_ms=ms(after)), count)
    return [f"{datetime.fromtimestamp(each / 1000, BERLIN):%m-%dT%H:%M:%S%z}" for each in found]


@pytest.mark.parametrize("seconds", ["", "0 "])
def test_a_fixed_hour_runs_once_when_the_clock_goes_back(seconds: str) -> None:
    assert due(f"{seconds}30 2 * * *", after="2027-10-30T12:00+02:00") == [
        "10-31T02:30:00+0200",
        "11-01T02:30:00+0100",
        "11-02T02:30:00+0100",
    ]


def test_a_fixed_hour_does_not_run_again_in_the_repeated_hour() -> None:
    found = due("30 2 * * *", after="2027-10-31T02:10+01:00", count=1)

    assert found == ["11-01T02:30:00+0100"]


@pytest.mark.parametrize(("seconds", "second"), [("", "00"), ("15 ", "15")])
def test_a_time_that_is_skipped_runs_at_the_first_valid_moment(seconds: str, second: str) -> None:
    assert due(f"{seconds}30 2 * * *", after="2027-03-27T12:00+01:00", count=2) == [
        f"03-28T03:00:{second}+0200",
        f"03-29T02:30:{second}+0200",
    ]


def test_times_that_clocks_always_skip_have_no_moment() -> None:
    assert due("*/10 2 * 3 0L", after="2027-01-01T00:00+01:00") == []


def test_sixteen_expressions_that_clocks_always_skip_take_few_steps() -> None:
    expressions = [f"*,{minute} 2 * 3 0L" for minute in range(16)]

    with counting_steps() as steps:
        found = due(*expressions, after="2027-01-02T00:00+01:00")

    assert found == []
    assert steps.total < 40_000


def test_an_expression_that_matches_no_date_is_refused_in_few_steps() -> None:
    with counting_steps() as steps, pytest.raises(ValueError, match="matches no date"):
        check_cron("* * */20 * 2L,3L,4L")

    assert steps.total < 15_000


def test_a_range_of_hours_may_pass_midnight() -> None:
    found = due("0 23-1 * * *", after="2027-06-01T12:00+02:00", count=4)

    assert [each[:8] for each in found] == ["06-01T23", "06-02T00", "06-02T01", "06-02T23"]


def test_from_sunday_to_sunday_is_one_day() -> None:
    found = due("0 0 * * sun-sun", after="2027-06-01T12:00+02:00")

    assert [each[:5] for each in found] == ["06-06", "06-13", "06-20"]


def test_every_hour_runs_in_both_of_the_repeated_hours() -> None:
    assert due("0 * * * *", after="2027-10-31T01:30+02:00") == [
        "10-31T02:00:00+0200",
        "10-31T02:00:00+0100",
        "10-31T03:00:00+0100",
    ]


def test_seconds_come_first() -> None:
    assert due("*/30 59 23 * * *", after="2027-06-01T12:00+02:00") == [
        "06-01T23:59:00+0200",
        "06-01T23:59:30+0200",
        "06-02T23:59:00+0200",
    ]


def test_moments_of_several_expressions_are_one_list() -> None:
    assert due("0 9 * * *", "0 */9 * * *", after="2027-06-01T08:00+02:00", count=4) == [
        "06-01T09:00:00+0200",
        "06-01T18:00:00+0200",
        "06-02T00:00:00+0200",
        "06-02T09:00:00+0200",
    ]


def test_a_schedule_has_a_first_and_a_last_moment() -> None:
    found = due(
        "@hourly",
        after="2027-06-01T08:00+02:00",
        since="2027-06-05T10:00+02:00",
        until="2027-06-05T11:00+02:00",
    )

    assert found == ["06-05T10:00:00+0200", "06-05T11:00:00+0200"]


def test_intervals_are_counted_from_1970_or_from_the_start() -> None:
    every = Timing(every_ms=300)
    started = every._replace(starts_at_ms=1_000)

    assert list(islice(moments(every, after_ms=600), 2)) == [900, 1_200]
    assert list(islice(moments(started, after_ms=0), 2)) == [1_000, 1_300]
    assert list(islice(moments(started, after_ms=1_300), 1)) == [1_600]


def test_the_calendar_ends() -> None:
    assert due("0 0 29 2 *", after="9996-03-01T00:00+00:00") == []


@pytest.mark.parametrize(
    ("expression", "said"),
    [
        ("* * * *", "it has 4 fields"),
        ("61 * * * *", "the minute must be from 0 to 59, not '61'"),
        ("0 0 * * mon-fry", "the weekday must be from 0 to 7 or from sun to sat, not 'fry'"),
        ("*/0 * * * *", "the step of the minute must be a number from 1, not '0'"),
        ("0 0 * * 1#6", "the number after # must be from 1 to 5, not '6'"),
        ("0 0 ? * mon", r"write \* instead of \?"),
        ("0 0 28-4/2 * *", "write two ranges, such as 28-31/2,1-4/2"),
        ("@reboot", "the names are @yearly, "),
        ("0 0 31 2 *", "it matches no date"),
        ("* * */20 * 1L", "it matches no date"),
    ],
)
def test_an_expression_that_means_no_moment_is_refused(expression: str, said: str) -> None:
    with pytest.raises(ValueError, match=said):
        check_cron(expression)


@pytest.mark.parametrize("name", ["Europe/Atlantis", "Europe", "../zone", "", "a\0b"])
def test_an_unknown_time_zone_is_refused(name: str) -> None:
    with pytest.raises(ValueError, match="unknown time zone"):
        zone_of(name)


@pytest.mark.parametrize(
    "expression",
    ["*/61 * * * * *", "1,*/90 * * * *", "0 22-2/36 * * *", "0 0 */45 * *", "0 0 * * */14"],
)
def test_a_step_beyond_its_field_is_refused_but_stays_readable(expression):
    with pytest.raises(ValueError, match="use `every`"):
        check_cron(expression)

    assert len(due(expression, after="2027-01-01T00:00+01:00")) == 3


def test_a_step_of_a_whole_field_means_what_it_says():
    check_cron("*/60 */24 * */12 */7")

    assert due("*/60 */24 * * *", after="2027-01-01T12:00+01:00", count=2) == [
        "01-02T00:00:00+0100",
        "01-03T00:00:00+0100",
    ]


@pytest.mark.parametrize(
    ("days", "since", "after", "expected"),
    [
        (
            14,
            "2027-06-06T00:30+02:00",
            "2027-10-20",
            ["2027-10-24T00:30+02", "2027-11-07T00:30+01"],
        ),
        (1, None, "2027-03-27", ["2027-03-28T00:00+01", "2027-03-29T00:00+02"]),
        (1, "2027-01-01T02:30+01:00", "2027-03-28", ["2027-03-28T03:30+02", "2027-03-29T02:30+02"]),
        (1, "2027-01-01T02:30+01:00", "2027-10-31", ["2027-10-31T02:30+02", "2027-11-01T02:30+01"]),
        (1, "2027-10-31T02:30+01:00", "2027-01-01", ["2027-10-31T02:30+01", "2027-11-01T02:30+01"]),
        (2, "9999-12-30T12:00+01:00", "2027-01-01", ["9999-12-30T12:00+01"]),
    ],
)
def test_an_interval_of_days_keeps_its_local_time(days, since, after, expected):
    timing = Timing((), days * 86_400_000, BERLIN.key, since and ms(since), counts_local_days=True)

    found = islice(moments(timing, after_ms=ms(f"{after}T00:00Z")), 2)

    assert list(found) == [ms(each) for each in expected]

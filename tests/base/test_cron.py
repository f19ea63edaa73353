"""Cron expressions mean the same to this version and to Quorate 0.2.0, which used cronsim."""

from __future__ import annotations

import random
import re
from datetime import UTC, datetime
from itertools import islice

import pytest
from cronsim import CronSim, CronSimError

from quorate.base.cron import parse, without_wrapping
from quorate.base.schedule_times import moments
from quorate.base.values.timing import Timing

START = datetime(2027, 12, 30, 22, 50, tzinfo=UTC)
VALUES = (
    ["0", "7", "07", "30", "59"],
    ["0", "2", "12", "23"],
    ["1", "15", "29", "31", "L", "lw"],
    ["1", "2", "12", "jan", "FEB", "nov"],
    ["0", "1", "6", "7", "sun", "Mon", "fri", "sat", "5L", "7l", "tue#2", "0#5"],
)


def as_released(expression):
    return CronSim(re.sub(r"(?i)-sun\b", "-7", expression), START)


def drawn(chance):
    def term(values):
        span = chance.choice(["*", chance.choice(values), "-".join(chance.choices(values, k=2))])
        return span + chance.choice(["", "", "", "/2", "/7", "/100"])

    return " ".join(
        ",".join(term(each) for _ in range(chance.choice([1, 1, 2]))) for each in VALUES
    )


@pytest.mark.parametrize(
    ("written", "stored"),
    [
        ("0 22-2 * * *", "0 22-23,0-2 * * *"),
        ("0 0 * * fri-mon", "0 0 * * fri-sat,sun-mon"),
        ("0 0 * * 5-0", "0 0 * * 5-6,0"),
        ("0 0 * * 7-2", "0 0 * * 0-2"),
        ("0 0 * * sat-wed/2", "0 0 * * sat,mon-wed/2"),
        ("0 0 1 nov-feb *", "0 0 1 nov-dec,jan-feb *"),
        ("0 0 28-3 * *", "0 0 28-31,1-3 * *"),
        ("50-10/7 5,55-5/15 * * * *", "50-57/7,4 5,55 * * * *"),
        ("0 0 * * SUN-SUN", "0 0 * * SUN"),
        ("0 0 * * 0-sun/2", "0 0 * * 0"),
        ("0  0 * * Mon-Sun ", "0  0 * * Mon-Sun "),
        ("0 0 * * 0-7", "0 0 * * 0-7"),
        ("@Daily", "@Daily"),
    ],
)
def test_only_ranges_that_wrap_are_rewritten(written, stored) -> None:
    assert without_wrapping(written) == stored


@pytest.mark.slow
def test_the_release_finds_the_same_times_in_what_is_stored() -> None:
    chance, compared = random.Random(1), 0

    for expression in (drawn(chance) for _ in range(600)):
        try:
            parse(expression)
        except ValueError:
            with pytest.raises(CronSimError):
                as_released(expression)
            continue
        timing = Timing((expression,), None, "UTC")
        found = list(islice(moments(timing, after_ms=int(START.timestamp()) * 1000), 5))
        if found:  # Other expressions are refused.
            released = islice(as_released(without_wrapping(expression)), 5)
            assert found == [int(each.timestamp()) * 1000 for each in released], expression
            compared += 1

    assert compared > 200

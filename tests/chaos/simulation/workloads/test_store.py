"""The store in simulated clusters. `test_bugs.py` hunts all of its planted bugs."""

import pytest

from quorate.chaos.simulation.plan import draw
from quorate.chaos.simulation.runner import Verdict, simulate

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "profile", ["store", pytest.param("full-store", marks=pytest.mark.integration)]
)
def test_the_store_is_linearizable(profile):
    report = simulate(draw(0, profile=profile))

    assert (report.verdict, report.violations) == (Verdict.HELD, ())


def test_a_write_that_is_applied_twice_is_noticed():
    report = simulate(draw(0, profile="store"), bug="writes-applied-twice")

    assert report.verdict is Verdict.BROKEN


@pytest.mark.integration
def test_a_key_may_outlast_an_entry_that_schedules_have_filled():
    assert simulate(draw(443450943)).violations == ()

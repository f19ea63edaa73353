"""The store in simulated clusters."""

import pytest

from quorate.chaos.simulation.plan import draw
from quorate.chaos.simulation.runner import Verdict, simulate

pytestmark = pytest.mark.long


@pytest.mark.parametrize("profile", ["store", "full-store"])
def test_the_store_is_linearizable(profile):
    report = simulate(draw(0, profile=profile))

    assert (report.verdict, report.violations) == (Verdict.HELD, ())


def test_a_key_may_outlast_an_entry_that_schedules_have_filled():
    assert simulate(draw(443450943)).violations == ()

"""Each planted bug is found in its scenario, and that scenario holds without the bug."""

from functools import cache

import pytest

from tests.chaos.simulation.bug_scenarios import HUNT, Scenario, read_table

pytestmark = pytest.mark.long

TABLE = read_table()
violations_without_bug = cache(Scenario.violations)  # Many bugs share a scenario.


@pytest.mark.parametrize("case", TABLE, ids=str)
def test_a_planted_bug_is_found(case):
    scenario, rule = TABLE[case]

    violations = scenario.violations(case.profile, case.checker, bug=case.bug)

    assert not violations_without_bug(scenario, case.profile, case.checker), "fails without the bug"
    assert rule in violations, f"record a new scenario with `{HUNT} {case.bug}`"

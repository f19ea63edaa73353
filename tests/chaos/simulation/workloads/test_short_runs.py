"""The clients and checks of each workload still fit the product. The long runs build on them."""

import pytest

from quorate.chaos.simulation.runner import Verdict, simulate
from quorate.chaos.simulation.workload_catalogue import WORKLOADS
from tests.chaos.simulation.bug_scenarios import Faults, Scenario

# A workload without a profile takes part in every run.
PROFILES = [next(iter(each.profiles)) for each in WORKLOADS if each.profiles]
SECONDS = {"largest": 0.3}  # Its clients send megabytes at once.


@pytest.mark.parametrize("profile", PROFILES)
def test_a_short_run_on_one_node_holds(profile):
    scenario = Scenario(0, Faults.NONE, seconds=SECONDS.get(profile, 1.5))

    report = simulate(scenario.plan(profile))

    assert (report.verdict, report.violations) == (Verdict.HELD, ())

"""Generated workflows keep their promises under faults."""

from dataclasses import replace

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.chaos.simulation.faults.fault import Fault
from quorate.chaos.simulation.plan import ALL_FEATURES_FROM, draw
from quorate.chaos.simulation.runner import Simulation, Verdict

SHORT = replace(
    draw(0, profile="workflows"),
    nodes=1,
    seconds=3.0,
    faults=(),
    workers=0,
    submitters=0,
    limiters=0,
    workflow_users=2,
    step_workers=4,
    pause_seconds=0.1,
    is_upgraded=False,
)


@pytest.mark.long
def test_workflows_survive_an_upgrade_and_the_leader():
    upgrades = [Fault(1.0 + number / 2, "upgrade", (f"node{number}",)) for number in (1, 2, 3)]
    faults = (*upgrades, Fault(6.0, "kill", ("leader",)), Fault(7.0, "start_all"))
    plan = replace(SHORT, nodes=3, seconds=9.0, faults=faults)
    simulation = Simulation(replace(plan, is_upgraded=True))

    report = simulation.run_quietly()

    assert report.verdict is Verdict.HELD, report.violations
    assert {node.replica.machine.version for node in simulation.cluster.nodes} == {NEWEST_VERSION}
    kinds = {event.kind for event in simulation.evidence().events}
    assert kinds >= {"step", "blocked", "restarted", "cancel_requested", "output"}


def test_only_high_seeds_draw_workflows_by_themselves():
    seeds = range(ALL_FEATURES_FROM - 50, ALL_FEATURES_FROM + 50)

    drawn = [seed for seed in seeds if draw(seed).workflow_users]

    assert len(drawn) >= 10
    assert min(drawn) >= ALL_FEATURES_FROM

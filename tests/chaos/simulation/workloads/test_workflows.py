"""Generated workflows keep their promises, and the simulation notices if they do not."""

from dataclasses import replace

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.chaos.simulation.faults.fault import Fault
from quorate.chaos.simulation.plan import ALL_FEATURES_FROM, draw
from quorate.chaos.simulation.runner import Simulation, Verdict, simulate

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


@pytest.mark.integration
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


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "rules"),
    [
        (None, []),
        ("leases-without-steps", ["the checker 'saved steps'"]),
        ("signals-stored-twice", ["a repeated signal is acknowledged, and stored once"]),
        ("every-step-wakes", ["a task is blocked until its wait is over"]),
        ("other-signals-ignored", ["an unexpected name of a signal wakes a workflow once"]),
        ("replays-lose-output", ["a new run replaces exactly the values that it emits again"]),
    ],
)
def test_a_short_run_breaks_the_rule_that_a_bug_removes(bug, rules):
    plan = replace(SHORT, seed=SHORT.seed + 1)  # This run meets the rule of each of these bugs.

    assert [violation.rule for violation in simulate(plan, bug=bug).violations] == rules


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bug", "rules"), [(None, []), ("step-backoffs-ignored", ["a function has its own backoff"])]
)
def test_a_short_run_of_sagas_checks_the_attempts_of_functions(bug, rules):
    report = simulate(SHORT.changed(has_sagas=True, seed=1), bug=bug)

    assert [violation.rule for violation in report.violations] == rules


def test_only_high_seeds_draw_workflows_by_themselves():
    seeds = range(ALL_FEATURES_FROM - 50, ALL_FEATURES_FROM + 50)

    drawn = [seed for seed in seeds if draw(seed).workflow_users]

    assert len(drawn) >= 10
    assert min(drawn) >= ALL_FEATURES_FROM

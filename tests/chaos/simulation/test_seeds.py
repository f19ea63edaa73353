"""Seeds: the product passes, a seed always gives the same run, and bugs can be planted."""

from __future__ import annotations

import os
import subprocess
import sys
from dataclasses import replace

import pytest

from quorate.chaos.checkers import check
from quorate.chaos.checkers.tasks import LEGAL
from quorate.chaos.simulation.bugs.catalogue import bugs, plant
from quorate.chaos.simulation.clients.clients import Submitter
from quorate.chaos.simulation.plan import Plan, draw
from quorate.chaos.simulation.runner import Simulation, Verdict, simulate

SEEDS = [
    1_001,
    *(pytest.param(n, marks=pytest.mark.long) for n in range(1_002, 1_004)),
]

TRACE = """
import gc
import sys
from quorate.chaos.simulation.plan import draw
from quorate.chaos.simulation.runner import simulate
from quorate.chaos.simulation.workload_catalogue import load_workloads
load_workloads("tests.workloads")
print(*[simulate(draw(seed)).trace_hash for seed in map(int, sys.argv[1:])])
gc.collect()
"""


@pytest.mark.parametrize("seed", SEEDS)
def test_the_promises_hold(seed: int) -> None:
    report = simulate(draw(seed))

    assert report.verdict is not Verdict.BROKEN, "\n".join(map(str, report.violations))


@pytest.mark.long
def test_a_seed_gives_the_same_run_whatever_strings_hash_to() -> None:
    """With `-W error`, this also checks that killing simulated processes causes no warnings."""
    seeds = ("0", "10000")
    runs = [
        subprocess.run(
            [sys.executable, "-W", "error", "-c", TRACE, *seeds],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            capture_output=True,
            text=True,
            check=True,
        )
        for hash_seed in ("0", "4242")
    ]

    assert runs[0].stdout == runs[1].stdout
    assert len(set(runs[0].stdout.split())) == len(seeds)
    assert not runs[0].stderr + runs[1].stderr


@pytest.mark.long
def test_every_checker_of_real_runs_has_something_to_check_in_a_simulated_run() -> None:
    plan = replace(draw(0, nodes=3), faults=(), workers=2, seconds=4.0)
    simulation = Simulation(replace(plan, workflow_users=3, step_workers=2))
    simulation.run_quietly()

    verdicts = check(simulation.evidence())

    assert [name for name, verdict in verdicts.items() if not verdict.checked] == []


def test_an_alarm_of_a_checker_of_real_runs_breaks_the_run(monkeypatch) -> None:
    monkeypatch.setitem(LEGAL, None, frozenset())

    report = simulate(replace(draw(0, nodes=1), faults=(), seconds=1.0))

    assert [violation.rule for violation in report.violations] == ["the checker 'transitions'"]


def test_a_plan_is_the_same_after_it_was_written_to_a_file() -> None:
    plan = draw(5)

    assert Plan.from_json(plan.as_json()) == plan


def test_a_planted_bug_is_gone_afterwards() -> None:
    plan = replace(draw(0, nodes=3), faults=(), seconds=2.0)
    assert simulate(plan, bug="clock-read-in-apply").verdict is Verdict.BROKEN

    assert simulate(plan).verdict is Verdict.HELD


@pytest.mark.scan
@pytest.mark.parametrize("bug", sorted(bugs()))
def test_every_bug_has_something_to_replace(bug: str) -> None:
    with plant(bug):
        pass


def test_every_bug_names_the_rule_it_removes() -> None:
    assert len(bugs()) >= 20
    assert all(bug.removes for bug in bugs().values())


def test_a_run_does_not_pass_if_a_simulated_client_has_crashed():
    class Faulty(Submitter):
        async def run(self):
            raise NameError("a mistake in a workload")

    simulation = Simulation(draw(1, nodes=1).changed(seconds=0.5, faults=()))
    simulation.clients.append(simulation.client(Faulty, "faulty"))

    with pytest.raises(NameError, match="a mistake in a workload"):
        simulation.run()

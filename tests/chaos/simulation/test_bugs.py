"""Workload profiles, and the planted bugs that the simulation must find."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.chaos import simulation
from quorate.chaos.simulation.bugs.catalogue import bugs
from quorate.chaos.simulation.bugs.patching import planted
from quorate.chaos.simulation.campaign import seeds_until_caught
from quorate.chaos.simulation.plan import ORDINARY, draw
from quorate.chaos.simulation.profiles.catalogue import PROFILES
from tests import workloads
from tests.chaos.simulation import hunt
from tests.chaos.simulation.bug_scenarios import (
    HUNT,
    Case,
    Faults,
    Record,
    Scenario,
    cases,
    read_table,
    write_table,
)


def test_each_bug_has_a_scenario_and_each_scenario_a_bug() -> None:
    assert sorted(read_table()) == cases(), f"run `{HUNT} --from-round 1`"


@pytest.mark.long
def test_the_hunt_replaces_a_scenario_that_fails_and_keeps_the_others(tmp_path: Path) -> None:
    failing = Record(Scenario(0, Faults.NONE, seconds=1), "a rule")
    hunted, rare, other = Case("tenants-flooded"), Case("forget-votes"), Case("gaps-hidden")
    idle = failing._replace(scenario=failing.scenario._replace(seconds=0))
    file = tmp_path / "table.csv"
    write_table({hunted: idle, rare: failing, other: failing, Case("deleted"): failing}, file)

    status = hunt.main([hunted.bug, rare.bug, "--rounds=3", "--jobs=1", f"--table={file}"])

    table = read_table(file)
    scenario, rule = table.pop(hunted)
    assert rule in scenario.violations(hunted.profile, bug=hunted.bug)
    assert (status, table) == (1, {other: failing})


@pytest.mark.long
def test_the_command_counts_the_seeds_until_a_bug_is_found() -> None:
    caught = seeds_until_caught("clock-read-in-apply", first_seed=0, seeds_max=3)

    assert (caught["seeds"], caught["seed"]) == (1, 0)


def test_a_second_bug_with_the_same_name_is_refused() -> None:
    first = bugs()["gaps-hidden"]

    with pytest.raises(ValueError, match="gaps-hidden"):
        planted("gaps-hidden", removes="another rule")(lambda _stack: None)

    assert bugs()["gaps-hidden"] is first


def test_a_bug_is_in_the_group_that_plants_it() -> None:
    core, features = Path(simulation.__file__).parent, Path(workloads.__file__).parent

    for bug in bugs().values():
        name = bug.group.replace("-", "_")
        files = [*core.glob(f"bugs/{name}.py"), *features.glob(f"{name}/*bugs.py")]
        assert any(f'"{bug.name}"' in file.read_text() for file in files), bug.name


def test_a_bug_is_looked_for_under_a_theme_that_exists() -> None:
    assert {bug.profile for bug in bugs().values()} <= {None, *PROFILES}


def test_every_theme_has_a_bug_that_is_looked_for_under_it() -> None:
    assert {bug.profile for bug in bugs().values()} >= set(PROFILES)


@pytest.mark.parametrize("profile", PROFILES)
def test_a_theme_shapes_the_plan(profile: str) -> None:
    plan = draw(7, profile=profile)

    assert plan.faults or any(draw(seed, profile=profile).faults for seed in range(5))
    for field, choices in PROFILES[profile].shape.items():
        assert plan in [plan.changed(**{field: choice}) for choice in choices]


def test_some_seeds_draw_a_theme_by_themselves() -> None:
    profiled = [seed for seed in range(100) if draw(seed) != draw(seed, profile=ORDINARY)]

    assert 5 <= len(profiled) <= 40


def test_too_few_nodes_for_a_theme_draw_an_ordinary_plan() -> None:
    plans = [draw(seed, nodes=1) for seed in range(50)]

    assert plans == [draw(seed, nodes=1, profile=ORDINARY) for seed in range(50)]

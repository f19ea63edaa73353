"""Workloads are found by their folders, and do not get in each other's way."""

import json

import pytest

from quorate.chaos.simulation.plan import Plan, draw
from quorate.chaos.simulation.profiles import core
from quorate.chaos.simulation.workload_catalogue import WORKLOADS
from tests.manual.pages import code


def test_no_name_of_a_profile_or_a_knob_is_used_twice():
    profiles = [*core.PROFILES, *(name for each in WORKLOADS for name in each.profiles)]
    settings = [*Plan.__slots__, *(name for each in WORKLOADS for name in each.knobs)]

    assert sorted(profiles) == sorted(set(profiles))
    assert sorted(settings) == sorted(set(settings))


def test_a_plan_file_has_the_knobs_beside_the_fields():
    plan = draw(0, profile="debounced")

    assert plan.as_json()["editors"] == 2
    assert Plan.from_json(plan.as_json()) == plan


def test_an_unknown_knob_is_refused():
    with pytest.raises(TypeError, match="editers"):
        draw(0).changed(editers=1)


@pytest.mark.long
def test_the_example_of_the_manual_holds_and_finds_its_bug(command_line):
    package = command_line.directory / "examples_of_workloads"
    (package / "delays").mkdir(parents=True)
    (package / "delays/__init__.py").touch()
    for text in code("docs/internals/adding-a-feature.md"):
        if text.startswith('"""delays/'):
            (package / text[3 : text.index(":")]).write_text(text)

    def simulate(*options):
        example = ("--workloads", package.name, "--profile", "delayed", "--seeds", "1")
        return command_line.run_fresh("chaos", "simulate", *example, *options)

    assert json.loads(simulate("--json").stdout)["held"] == 1
    assert "a task waits for its delay" in simulate("--bug", "delays-ignored").stdout

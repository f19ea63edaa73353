"""Random logs in which workflows meet all other features: the invariants hold, and copies agree."""

import random

import pytest

from quorate.cluster import codec
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.workflows.queries import GetSteps
from tests.cluster.rendering import rendered
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.replaying import outcome
from tests.cluster.state_machine.workload import workflow_entries
from tests.seeds import SEED


def reloaded(machine):
    loader = codec.StateMachineLoader()
    for section in codec.dump_state_machine(copy_of(machine)):
        loader.feed(section)
    return loader.finish()


def answers(machine):
    ids = [task.id for task in machine.state.tables.listing]
    return [machine.answer(query(task_id)) for task_id in ids for query in (GetTask, GetSteps)]


def play(seed, count):
    machine, copies = StateMachine(), []
    for index, raw in enumerate(workflow_entries(random.Random(seed), count), start=1):
        done = outcome(machine, raw, index)
        assert check(machine) == [], f"seed {seed}, entry {index}"
        assert all(command["op"] for command in rendered(raw)), f"seed {seed}, entry {index}"
        for copy in copies:
            assert outcome(copy, raw, index) == done, f"seed {seed}, entry {index}"
        if index % 15 == 0:
            copies = [*copies[-2:], reloaded(machine)]
            assert answers(copies[0]) == answers(machine), f"seed {seed}, entry {index}"


@pytest.mark.parametrize("units", [3, 1_000])  # A small budget leaves work for later entries.
@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(1), id="some", marks=pytest.mark.slow),
        pytest.param(range(1, 2), id="more", marks=pytest.mark.long),
        pytest.param(range(2, 60), id="many", marks=pytest.mark.search),
    ],
)
def test_the_invariants_hold_and_a_loaded_node_acts_like_a_running_one(monkeypatch, units, seeds):
    monkeypatch.setattr(timers, "UNITS_MAX", units)

    for seed in seeds:
        play(10_000 * SEED + units + seed, 150)

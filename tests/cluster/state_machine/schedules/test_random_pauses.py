"""Random runs with pauses exclude the tasks with their key, and the next run while they work.

The judge reads no state of the cluster's. It knows only what each branch was told to do.
"""

import random

import pytest

from quorate.base.values.new_task import NO_EXTRAS
from quorate.cluster.state_machine.scheduling.commands import Offer, Register
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.workflows.steps import paused_runs, pausing
from tests.cluster.state_machine.schedules.test_paused_runs import Nightly
from tests.cluster.state_machine.workflows.conftest import DAY_MS, LargeDriver, saved
from tests.cluster.state_machine.workflows.functions import raised
from tests.cluster.state_machine.workflows.pauses import last_attempt, resume, unstated
from tests.seeds import SEED

pytestmark = pytest.mark.slow

# What becomes of a step, with the weights.
FATES = {"completes": 2, "pauses": 4, "works": 1}


class Unchecked(LargeDriver, Nightly):
    """It checks no invariants, so that only this judge finds the planted bugs."""


def grow(driver, dice, task_id, depth=0):
    """Let the task begin functions and children. Return the fates of all its branches."""
    fates = dice.choices(list(FATES), list(FATES.values()), k=dice.randint(1, 3))
    fates[0] = dice.choice(["pauses"] * 4 + ["works"])  # So the task does not end.
    named = {f"{task_id}.{number}": fate for number, fate in enumerate(fates)}
    children = [name for name in named if dice.random() < 0.5]
    steps = [unstated(name) if name in children else function(name, named[name]) for name in named]
    driver.block(task_id, *steps)
    for name in children:
        if named[name] == "completes":
            driver.succeed(name)
        elif depth < 2 and dice.random() < 0.4:
            del named[name]
            named |= grow(driver, dice, name, depth + 1)
        elif named[name] == "pauses":
            driver.pause_child(name)
    return named


def function(name, fate):
    if fate == "works":
        return raised(name, retry_after_ms=DAY_MS)
    return saved(name) if fate == "completes" else last_attempt(name)


def violations(seed):
    dice, driver = random.Random(seed), Unchecked(extras=NO_EXTRAS._replace(key="account"))
    fates = set(grow(driver, dice, driver.first).values())
    if "pauses" in fates and dice.random() < 0.2:
        driver.do(resume(driver.first))
        driver.settle()
        fates.add("works")
    has_next_run = len(driver.runs_after(1)) > 1
    if has_next_run == ("works" in fates):
        yield "runs overlap" if has_next_run else "a pause holds up the schedule"
    driver.put("follower", key="account")
    worker = Register("w", "w", ("default",), ("follower", "t"), (), 9, "n1")
    driver.entry(worker, Offer("w", 1, 9, is_standing=False))
    if driver.leases("w"):
        yield "overtaken"


@pytest.mark.parametrize(
    "seeds",
    [range(12), pytest.param(range(SEED, SEED + 1_000), marks=pytest.mark.search)],
    ids=["few", "many"],
)
def test_a_run_keeps_its_key_and_holds_up_its_schedule_only_while_it_works(seeds):
    assert [(seed, each) for seed in seeds for each in violations(seed)] == []


def release_key_too(state, task, *arguments, real=pausing.pause_function):
    real(state, task, *arguments)
    if task.has_key:
        transitions.release_key(state, task)


# For each rule: the patch that switches it off, what goes wrong, and the seed.
RULES = {
    "a paused workflow keeps its key": (
        (pausing, "pause_function", release_key_too), "overtaken", 0,
    ),
    "working children hold up the schedule": (
        (paused_runs, "_waits_for_others", lambda _child: True), "runs overlap", 11,
    ),
}  # fmt: skip


@pytest.mark.parametrize("rule", RULES)
def test_the_judge_notices_a_missing_rule(monkeypatch, rule):
    bug, expected, seed = RULES[rule]
    monkeypatch.setattr(*bug)

    assert expected in violations(seed)

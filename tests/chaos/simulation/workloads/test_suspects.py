"""The checks of suspects accept the state machine, and find the bugs that need minutes to show."""

from __future__ import annotations

import pytest

from quorate.chaos.simulation.bugs.catalogue import plant
from quorate.cluster.state_machine.tasks.commands import Cancel
from tests.cluster.state_machine.forms import sources_only
from tests.cluster.state_machine.tasks.test_suspects import MINUTE_MS, Fleet
from tests.workloads.lost_workers.invariants import Losses

pytestmark = sources_only


class JudgedFleet(Fleet):
    """Passes each entry to the simulation's checks, and collects the violated rules."""

    def __init__(self):
        self.losses = None
        self.violated = set()
        super().__init__()

    def entry(self, *commands):
        self.losses = self.losses or Losses(self.machine)
        self.losses.before()
        applied = super().entry(*commands)
        self.losses.note_commands(list(zip(commands, applied.replies, strict=True)))
        findings = [each for event in applied.events for each in self.losses.check_event(event)]
        self.violated |= {rule for rule, _ in (*findings, *self.losses.after())}
        return applied


def join_a_long_trial(*, are_killers):
    """Three times, lose the worker of a long task on trial after a new task has joined it."""
    fleet = JudgedFleet()
    fleet.submit("long")
    fleet.lose(2)
    for other in "abc":
        worker = fleet.start()
        fleet.submit(other)
        fleet.wait(MINUTE_MS)
        fleet.kill(worker)
        if are_killers:
            fleet.lose(1)
        fleet.do(Cancel(other))
    return fleet.violated


@pytest.mark.parametrize("are_killers", [False, True])
def test_the_state_machine_breaks_no_rule(are_killers):
    assert join_a_long_trial(are_killers=are_killers) == set()


@pytest.mark.parametrize(
    ("bug", "are_killers", "rule"),
    [
        ("late-crashes-forgiven", False, "a task that kills its workers finally fails"),
        ("witnesses-unheard", True, "only a task that kills its workers fails for it"),
    ],
)
def test_a_wrong_verdict_on_a_long_task_is_found(bug, are_killers, rule):
    with plant(bug):
        violated = join_a_long_trial(are_killers=are_killers)

    assert violated == {rule}

"""A recording has the nodes' logs and messages, says all in words, and leaves the run as it is."""

import pytest

from quorate.chaos.exercises.runs import LAGGING_NODE
from quorate.chaos.simulation.faults.crash_points import body_points, points
from quorate.chaos.simulation.faults.injector import KINDS
from quorate.chaos.simulation.faults.wording import SENTENCES, in_words, moment_of
from quorate.chaos.simulation.plan import draw
from quorate.chaos.simulation.profiles.catalogue import PROFILES
from quorate.chaos.simulation.replay.recording import Recording
from quorate.chaos.simulation.replay.views import MESSAGES, View, changes
from quorate.chaos.simulation.runner import Simulation, simulate
from quorate.cluster.raft.engine import _RULES


def test_every_fault_crash_point_and_message_has_words():
    assert SENTENCES.keys() == KINDS.keys()
    assert MESSAGES.keys() == _RULES.keys()
    assert not [point for point in (*points(), *body_points()) if point in moment_of(point)]


def test_no_drawn_fault_is_told_with_a_name_from_the_source():
    plans = [draw(seed, profile=name) for name in PROFILES for seed in range(3)]
    faults = [fault for plan in (*plans, *map(draw, range(200))) for fault in plan.faults]

    assert not [fault for fault in faults if "_" in in_words(fault, leader="node1")]


def test_replaced_entries_are_told_with_their_terms():
    before = View("follower", 3, log=((1, 9, 1),), commit_index=6)
    after = before._replace(log=((1, 6, 1), (7, 7, 3)), commit_index=7)

    assert [change.text for change in changes(before, after)] == [
        "deletes entries 7 to 9 of term 1",
        "appends entry 7 of term 3",
        "commits entry 7",
    ]


def test_blocked_messages_stay_under_way():
    recording = Recording(Simulation(LAGGING_NODE.plan))
    recording.run()

    at = next(at for at, step in enumerate(recording.steps) if step.at > 2)
    waiting = [each for each in recording.messages if each.at < 1.9 and each.until > at]
    assert {(each.source, each.target) for each in waiting} == {("node1", "node2")}
    assert recording.steps[at].cuts == [("node1", "node2")]


@pytest.mark.long
@pytest.mark.parametrize(
    "profile", ["ordinary", "short-logs", "older-copies", "outrun", "corrupted"]
)
def test_recording_does_not_change_a_run(profile):
    plan = draw(1, profile=profile)

    assert Recording(Simulation(plan)).run() == simulate(plan)

"""The checkers of workflows tell a broken promise from a similar record that is correct."""

import pytest

from quorate.base.values.events import Event
from quorate.chaos.checkers import WORKFLOW_PROMISES, Evidence, check
from quorate.chaos.checkers.evidence import (
    FunctionCall,
    SeenStep,
    StepList,
    StepResult,
    Workflows,
)
from quorate.chaos.checkers.verdicts import Status
from quorate.chaos.lab.history import Row, Type

STATUSES = {"leased": "processing", "step": "processing"} | dict.fromkeys(
    ("submitted", "ready", "released", "restarted"), "pending"
)


def alarms(story, rows=(), **seen):
    """The broken promises. Each word of *story* is an event of task `a`, or `TASK:KIND`."""
    events, token = [], 0
    for index, word in enumerate(story.split(), start=1):
        task_id, _, kind = word.rpartition(":")
        token += kind == "leased"
        kind, attempt = ("step", 2) if kind == "attempt" else (kind, None)
        event = Event(index, 0, 1, index, kind, task_id or "a", "q", STATUSES.get(kind, kind))
        step = "f#1" if kind == "step" else None
        events.append(event._replace(lease_token=token, attempt=attempt, detail=step))
    verdicts = check(Evidence(rows=rows, events=events, workflows=Workflows(**seen)))
    return [name for name in WORKFLOW_PROMISES if verdicts[name].status is Status.BROKEN]


@pytest.mark.parametrize(
    ("between", "second_key", "expected"),
    [
        ("released", "key", []),
        ("released", "other", ["saved steps"]),
        ("step released", "key", ["saved steps"]),
        ("step restarted", "other", []),
        ("step failed ready", "other", []),
        ("step failed ready", "key", []),  # It may have been cut off.
        ("attempt retrying ready", "key", []),
        ("attempt retrying ready", "other", ["saved steps"]),
    ],
)
def test_a_function_runs_again_only_if_it_is_unsaved_or_discarded(between, second_key, expected):
    calls = [FunctionCall("a", 1, "f#1", "key"), FunctionCall("a", 2, "f#1", second_key)]

    assert alarms(f"submitted leased {between} leased", calls=calls) == expected


def test_a_function_whose_result_was_discarded_needs_a_new_key():
    calls = [FunctionCall("a", token, "f#1", "key") for token in (1, 2)]
    seen = {"calls": calls, "results": [StepResult("a", 1, "f#1", "one")]}

    assert alarms("submitted leased step failed ready leased", **seen) == ["saved steps"]


@pytest.mark.parametrize(
    ("between", "expected"), [("released", ["stable steps"]), ("restarted", [])]
)
def test_handlers_get_another_result_only_after_a_restart(between, expected):
    results = [StepResult("a", 1, "f#1", "one"), StepResult("a", 2, "f#1", "two")]

    assert alarms(f"submitted leased {between} leased", results=results) == expected


@pytest.mark.parametrize(("then", "expected"), [("step", []), ("completed", ["saved steps"])])
def test_a_handler_gets_only_a_result_that_is_stored(then, expected):
    calls, results = [FunctionCall("a", 1, "f#1", "key")], [StepResult("a", 1, "f#1", "one")]

    assert alarms(f"submitted leased {then}", calls=calls, results=results) == expected


@pytest.mark.parametrize(("first", "expected"), [("open", []), ("failed", ["stable steps"])])
def test_readers_see_a_step_end_once(first, expected):
    lists = [
        StepList("a", index, (SeenStep("f#1", status),))
        for index, status in enumerate((first, "completed"))
    ]

    assert alarms("submitted", lists=lists) == expected


@pytest.mark.parametrize(("children", "is_broken"), [("", True), ("b", False), ("bc", True)])
def test_a_step_has_exactly_one_child(children, is_broken):
    story = " ".join(f"{task_id}:submitted" for task_id in "a" + children)
    lists = [StepList("a", 9, (SeenStep("f#1", "open", task_id="b"),))]

    found = alarms(story, lists=lists, parents=dict.fromkeys(children, "a"))

    assert found == ["children and signals"] * is_broken


@pytest.mark.parametrize(
    ("answered", "stored", "is_broken"),
    [("xy", "xy", False), ("xy", "x", True), ("xy", "xyy", True), ("yx", "yx", True)],
)
def test_signals_are_stored_once_and_in_order(answered, stored, is_broken):
    rows = []
    for index, sent in enumerate("xy", start=1):
        args = {"id": "a", "name": "go", "data": sent}
        reply = {"step": f"signal:go#{answered.index(sent) + 1}", "duplicate": False}
        rows.append(Row("client", "signal", args, "r", index, index, Type.OK, reply, index=index))
    steps = [SeenStep(f"signal:go#{n}", "completed", sent) for n, sent in enumerate(stored, 1)]

    found = alarms("submitted", rows, lists=[StepList("a", 9, tuple(steps))])

    assert found == ["children and signals"] * is_broken


@pytest.mark.parametrize(("entries", "expected"), [(1, []), (9, ["wake-up"])])
def test_the_end_of_a_dependency_reaches_its_step_soon(entries, expected):
    lists = [StepList("a", 99, (SeenStep("dependency:b", "open", task_id="b"),))]

    assert alarms("blocked b:expired" + " c:ready" * entries, lists=lists) == expected


@pytest.mark.parametrize(("status", "expected"), [("open", []), ("failed", ["wake-up"])])
def test_no_task_is_blocked_on_an_ended_step(status, expected):
    lists = [StepList("a", 1, (SeenStep("f#1", status),), blocked_on=("f#1",))]

    assert alarms("blocked", lists=lists) == expected


def test_a_task_that_wakes_without_a_step_is_polling():
    assert alarms("submitted leased blocked ready") == ["wake-up"]


@pytest.mark.parametrize(("deliveries", "is_broken"), [("x", True), ("xy", False), ("xyz", True)])
def test_each_named_end_has_one_delivery(deliveries, is_broken):
    story = "submitted failed ready failed ready completed"
    made = dict.fromkeys(deliveries, ("a", "failed"))

    assert alarms(story, notify={"a": ["failed"]}, deliveries=made) == ["notifications"] * is_broken

"""A run's findings count the lost acknowledged tasks correctly, and report them first."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorate.base.values.events import Event
from quorate.chaos.checkers import Evidence, check
from quorate.chaos.checkers.verdicts import Status
from quorate.chaos.commands import headline
from quorate.chaos.experiments import Sheet
from quorate.chaos.lab.cluster import Expectation
from quorate.chaos.lab.history import Row, Type
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.runner import ClusterSite, run
from quorate.chaos.lab.setting import Setting
from quorate.chaos.report import Record, page
from quorate.chaos.report.record import of_experiment
from tests.chaos.sample_records import PROMISES, broken_record

TIMED_OUT = Expectation("the cluster recovers after the last fault", "timed out", is_met=False)


def submission(task_id: str, type_: Type) -> Row:
    value = {"id": task_id} if type_ is Type.OK else "no_quorum"
    return Row("client", "submit", {"id": task_id}, "r", 1.0, 2.0, type_, value, "node1")


def evidence() -> Evidence:
    """Three tasks were acknowledged, and two of them are lost. Four tasks were not acknowledged."""
    acknowledged = [submission(each, Type.OK) for each in ("a", "b", "c")]
    others = [submission(each, Type.FAIL) for each in ("d", "e")]
    others += [submission(each, Type.INFO) for each in ("f", "g")]
    final = dict.fromkeys("bcdefg") | {"a": "completed", "g": "completed"}
    return Evidence(rows=[*acknowledged, *others], final=final)


def record(seen: Evidence, *expectations: Expectation) -> Record:
    return replace(broken_record(), evidence=seen, verdicts=check(seen), expectations=expectations)


def test_only_acknowledged_tasks_count_as_lost() -> None:
    assert record(evidence()).findings[0].startswith("2 of 3 acknowledged tasks were lost, and ")


@pytest.mark.parametrize("unknown", [{"is_drained": False}, {"has_all_events": False}])
def test_lost_tasks_are_judged_even_if_the_run_was_cut_short(unknown: dict[str, bool]) -> None:
    verdict = check(replace(evidence(), **unknown))["total queue"]

    assert verdict.status is Status.BROKEN
    assert verdict.why == "2 of 3 acknowledged tasks were lost"


def test_a_task_that_had_no_time_to_end_is_not_called_lost() -> None:
    waiting = replace(evidence(), final=dict.fromkeys("abc", "pending"), is_drained=False)

    verdict = check(waiting)["total queue"]

    assert verdict.status is Status.INCONCLUSIVE
    assert verdict.why == "3 acknowledged tasks had not ended when the run ended"


def test_tasks_that_no_node_could_be_asked_about_are_counted() -> None:
    verdict = check(replace(evidence(), final=None))["total queue"]

    assert verdict.status is Status.INCONCLUSIVE
    assert verdict.why == "3 acknowledged tasks could not be checked because no node answered"


def test_every_task_that_was_completed_twice_is_counted() -> None:
    events = [
        Event(index, 0, 1, 1, "completed", task_id, "default", "completed", "w", index)
        for index, task_id in enumerate("abcabd", start=1)
    ]

    assert check(Evidence(events=events))["complete once"].why == "2 tasks were completed twice"


def test_a_loss_is_read_before_the_chart_and_before_a_timeout() -> None:
    lossy = record(evidence(), TIMED_OUT)
    told = page(lossy)
    lost = told.index("2 of 3 acknowledged tasks were lost")

    assert lost < told.index("timed out")
    assert lost < told.index("What happened")
    assert headline(lossy).startswith("BROKEN: 2 of 3 acknowledged tasks were lost, and ")


def test_a_run_in_which_all_held_says_what_was_acknowledged() -> None:
    whole = replace(evidence(), rows=[submission("a", Type.OK)], final={"a": "completed"})
    shown = replace(record(whole), promises=["total queue"], status=Status.HELD)

    assert headline(shown).startswith("HELD: None of 1 acknowledged tasks was lost, and ")


async def _lose_everything_and_a_node(lab: Lab) -> None:
    async with lab.traffic(clients=12, pause=0.0):
        # Write enough that the log's first buffers are flushed to disk, but its last one is not.
        while sum(row.f == "submit" and row.type is Type.OK for row in lab.recorder.rows) < 400:
            await lab.observer.next_poll()
        async with lab.all_killed():
            pass
    # Before an election, the nodes wait to hear from every member, because any member may still
    # have the lost entries.
    await lab.observer.until(
        "a node leads",
        lambda views: any(view is not None and view.role == "leader" for view in views.values()),
    )
    await lab.target.kill(lab.target.nodes[0])


@pytest.mark.faults
async def test_a_cluster_that_never_settles_is_still_asked_what_it_lost(
    free_port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Lab, "start_seconds", 25.0)
    sheet = Sheet(
        *("lose-everything", "What is left?", "What is?", "Nothing.", _lose_everything_and_a_node),
        broken=Setting(bug="flush-forgotten"),
        why_broken="Nothing is written in time.",
        promises=PROMISES,
    )

    place = ClusterSite(http_port=free_port, raft_port=free_port)
    outcome = await run(sheet, lambda _line: None, is_broken=True, place=place)

    first, *_ = of_experiment(outcome, is_broken=True).findings
    assert "acknowledged tasks w" in first, outcome.story
    assert " lost, and " in first

"""A worker that fails the tasks which others complete gets only an occasional one."""

import random
from collections import Counter

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.holding_back import streaks
from quorate.cluster.state_machine.holding_back.records import Standings
from quorate.cluster.state_machine.scheduling.commands import (
    Drain,
    Leave,
    Offer,
    Register,
    SuspendNode,
)
from quorate.cluster.state_machine.scheduling.queries import GetWorker
from quorate.cluster.state_machine.snapshot.writer import dump
from quorate.cluster.state_machine.tasks.commands import Complete, Fail
from quorate.cluster.state_machine.workflows.commands import Suspend
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.read_only.problems.sites import HANGS, Site

DOWN = {"error": "down"}


def held_back(site, worker="x"):
    return site.machine.answer(GetWorker(worker)).held_back


def tasks_of(site, worker):
    return list(site.tables.workers[worker].leases.values())


def fail(site, worker, **fields):
    task_id = tasks_of(site, worker)[0]
    site.do(Fail(task_id, site.token(task_id), "down", **fields))


def complete(site, worker):
    task_id = tasks_of(site, worker)[0]
    site.do(Complete(task_id, site.token(task_id), b"1"))


def fleet(version=NEWEST_VERSION, slots=1):
    """The tasks of `x` and `sound` end only when a test says so."""
    site = Site(version)
    site.handler = lambda *_: HANGS
    site.worker("x", slots=slots)
    site.worker("sound", slots=1)
    site.submit(60)
    return site


def hold_back(site, seconds=1, successes=10, **fields):
    for _ in range(10):
        fail(site, "x", **fields)
    for _ in range(successes):
        complete(site, "sound")
    site.run(seconds, step=seconds)
    for _ in range(2 * site.tables.workers["x"].slots):  # The first ones began too early to count.
        fail(site, "x", **fields)
    return site


@pytest.mark.slow
@pytest.mark.parametrize(("seconds", "slots"), [(0.25, 4), (5, 4), (1, 100)])
def test_one_broken_worker_of_three_makes_no_dead_letters_of_a_backlog(seconds, slots):
    site = Site()
    site.worker("x", slots=slots)
    site.worker("y", slots=4)
    site.worker("z", slots=4)
    site.handler = lambda _, worker: DOWN if worker == "x" else seconds
    site.submit(800)

    site.run(100 * seconds + 60, step=min(1, seconds))

    assert site.tables.tally.completed_ever == 800


@pytest.mark.slow
@pytest.mark.parametrize("share", [0.3, 0.5, 0.9, 1])
def test_no_worker_is_held_back_if_all_fail_alike(share):
    site, rng, kinds = Site(), random.Random(1), Counter()
    for name in "xyz":
        site.worker(name)
    site.submit(300)
    for second in range(60):  # The bank works at first, and again in the end.
        is_down = 5 < second < 40
        site.handler = lambda *_, down=is_down: DOWN if down and rng.random() < share else 1
        site.run(1, per_minute=600)
        kinds.update(event.kind for event in site.machine.state.ring)

    assert (kinds["retrying"] > 100, kinds["worker_held_back"]) == (True, 0)


@pytest.mark.parametrize(
    ("version", "options", "types"),
    [
        (NEWEST_VERSION, {}, ("mail",)),
        (NEWEST_VERSION, {"retry": False}, ()),
        (NEWEST_VERSION, {"started": False}, ("mail",)),
        (NEWEST_VERSION, {"counts": False}, ()),
        (NEWEST_VERSION, {"seconds": 0.999}, ()),
        (NEWEST_VERSION, {"successes": 8}, ()),
        (10, {}, ()),
    ],
)
def test_failures_in_a_row_hold_a_worker_back_if_another_succeeds(version, options, types):
    site = hold_back(fleet(version), **options)

    assert (held_back(site), len(tasks_of(site, "x"))) == (types, 0 if types else 1)


@pytest.mark.parametrize("other", [{"type_": "sms"}, {"queue": "eu"}, {"requires": ("gpu",)}])
def test_its_other_work_goes_on(other):
    site = Site()
    site.handler = lambda *_: HANGS
    site.do(Register("x", "x", ("default", "eu"), (), ("gpu",), 1, "n1"), Offer("x", 1, 1, True))
    site.worker("sound", slots=1)
    site.submit(60)
    hold_back(site)

    assert site.submit(**other) == tasks_of(site, "x")


def test_it_gets_single_tasks_at_intervals_that_double():
    site, seconds = hold_back(fleet(slots=3)), []
    while tasks_of(site, "x"):
        fail(site, "x")
    for second in range(1, 820):
        site.run(1)
        seconds += [second] * len(tasks_of(site, "x"))
        if tasks_of(site, "x"):
            fail(site, "x")

    assert seconds == [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 812]


def test_one_success_ends_it():
    site = hold_back(fleet(slots=3))
    site.run(1)

    complete(site, "x")

    assert (held_back(site), len(tasks_of(site, "x"))) == ((), 3)
    kinds = [event.kind for event in site.machine.state.ring if event.error == "type mail"]
    assert kinds == ["worker_held_back", "worker_readmitted"]


def test_a_workflow_that_reaches_its_wait_is_a_success():
    site = hold_back(fleet())
    site.run(1)
    (task_id,) = tasks_of(site, "x")

    site.do(Suspend(task_id, site.token(task_id), (("signal:go#1",),)))

    assert held_back(site) == ()


@pytest.mark.parametrize("command", [Drain, Leave])
@pytest.mark.parametrize(("version", "seconds"), [(12, 0), (NEWEST_VERSION, 600)])
def test_it_lasts_for_ten_minutes_after_the_last_sound_worker(command, version, seconds):
    site, waited = hold_back(fleet(version)), 0

    site.do(command("sound"))
    while held_back(site):
        site.machine, waited = copy_of(site.machine), waited + 50
        site.run(50, step=50)

    assert (waited, len(tasks_of(site, "x"))) == (seconds, 1)


def test_a_sound_worker_that_returns_in_time_keeps_it_going():
    site = hold_back(fleet())
    site.do(Leave("sound"))
    site.worker("returned", slots=1)

    complete(site, "returned")
    site.run(610, step=10)

    assert held_back(site) == ("mail",)


@pytest.mark.parametrize(("returns", "status"), [(True, "completed"), (False, "failed")])
def test_a_last_attempt_waits_while_the_sound_worker_is_away(returns, status):
    site = hold_back(fleet())
    site.handler = lambda _, worker: DOWN if worker == "x" else 0
    site.run(20, step=10)
    site.do(Leave("sound"))
    (task_id,) = site.submit(max_attempts=2)

    site.run(590, step=59)
    task = site.tables.tasks[task_id]
    assert (task.status, task.run.attempts) == ("pending", 1)
    if returns:
        site.worker("returned")
    site.run(10, step=10)

    assert task.status == status


def test_it_ends_when_the_others_begin_to_fail_too():
    site, seen = hold_back(fleet()), []

    for _ in range(4):
        fail(site, "sound")
        seen.append(bool(held_back(site)))

    assert seen == [True, True, True, False]


def test_it_gets_a_task_that_the_other_workers_cannot_start():
    site = hold_back(fleet())
    for _ in range(49):
        if tasks_of(site, "sound"):
            complete(site, "sound")
    (task_id,) = site.submit()

    fail(site, "sound", started=False, retry_after_ms=0)

    assert (held_back(site), tasks_of(site, "x")) == (("mail",), [task_id])


def test_a_failed_batch_is_one_failure():
    site = Site()
    site.submit(20)
    site.do(Register("x", "x", ("default",), (), (), 1, "n1"))
    site.do(Offer("x", 1, 1, True, batching=(("mail", 20, 0, False),)))

    for _ in range(20):
        fail(site, "x", is_of_batch=True)

    (standing,) = site.machine.state.of(Standings).by_work.values()
    assert [streak.failures for streak in standing.streaks.values()] == [1]


def test_the_node_of_its_worker_stays_suspended():
    site = fleet()
    site.do(Leave("x"), Register("x", "x", ("default",), (), (), 1, "n3"), Offer("x", 1, 1, True))
    hold_back(site).do(SuspendNode("n3"))

    site.run(2)

    assert (site.machine.worker_nodes["n3"], tasks_of(site, "x")) == (True, [])


@pytest.mark.parametrize("seconds", [0.5, 1])
def test_a_snapshot_keeps_it(seconds):
    site = hold_back(fleet())
    site.run(seconds, step=seconds)

    before, site.machine = list(dump(site.machine)), copy_of(site.machine)

    assert (list(dump(site.machine)), held_back(site)) == (before, ("mail",))


def test_only_the_newest_failing_types_are_remembered(monkeypatch):
    monkeypatch.setattr(streaks, "STANDINGS_MAX", 1)
    site = hold_back(fleet())
    site.submit(type_="sms")

    fail(site, "x")

    assert list(site.machine.state.of(Standings).by_work) == [("default", "sms", ())]
    assert held_back(site) == ()


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda standing: standing.witnesses.clear(), "without a witness"),
        (lambda standing: standing.witnesses.update({0: (1, 0)}), "not active"),
        (lambda standing: standing.streaks.clear(), "groups do not match"),
    ],
)
def test_the_invariants_find_damage(damage, message):
    site = hold_back(fleet())

    damage(*site.machine.state.of(Standings).by_work.values())

    assert message in "".join(check(site.machine))

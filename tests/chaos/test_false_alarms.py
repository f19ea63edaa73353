"""Correct histories from simulated runs raise no alarm, and similar wrong ones do."""

import pytest

from quorate.base.values.events import Event
from quorate.chaos.checkers import Evidence, check
from quorate.chaos.checkers.evidence import Entry
from quorate.chaos.checkers.tasks import idempotent
from quorate.chaos.checkers.verdicts import Status
from quorate.chaos.lab.history import Row, Type
from quorate.cluster import codec


class Story:
    """Builds the requests and events of a run, one step after the other."""

    def __init__(self):
        self.rows, self.events, self.final = [], [], {}

    def event(self, kind, task_id, status, queue="default", **more):
        at = len(self.events) + 1
        self.events.append(Event(at, 0, 1, at, kind, task_id, queue, status, **more))
        self.final[task_id] = None if kind == "removed" else status
        return self

    def row(self, f, args, value):
        at = len(self.events)
        self.rows.append(Row("client", f, args, "r", at, at + 0.5, Type.OK, value, index=at))
        return self

    def submit(self, task_id, *, put_in="default", **args):
        self.event("submitted", task_id, "pending", put_in)
        return self.row("submit", {"id": task_id, **args}, {"id": task_id, "duplicate": False})

    def run(self, task_id):
        token = len(self.events)
        self.event("leased", task_id, "processing", lease_token=token)
        self.event("completed", task_id, "completed", lease_token=token)
        args = {"id": task_id, "lease_token": token, "result": 1}
        return self.row("complete", args, {"status": "completed", "duplicate": False})

    def remove(self, task_id):
        return self.event("removed", task_id, self.final[task_id])

    def alarms(self):
        evidence = Evidence(rows=self.rows, events=self.events, final=self.final, is_drained=False)
        return {name for name, each in check(evidence).items() if each.status is Status.BROKEN}


def test_an_ended_task_that_was_removed_is_not_lost():
    assert Story().submit("a").run("a").remove("a").alarms() == set()


def test_a_waiting_task_that_was_removed_is_lost():
    assert Story().submit("a").remove("a").alarms() == {"total queue"}


def test_the_id_of_a_removed_task_can_be_used_again():
    assert Story().submit("a").run("a").remove("a").submit("a").run("a").alarms() == set()


def test_the_id_of_a_task_that_still_exists_cannot_be_used_again():
    alarms = Story().submit("a").run("a").submit("a").run("a").alarms()

    assert alarms >= {"linearizable", "complete once", "transitions"}


@pytest.mark.parametrize(("schedule", "alarms"), [("hourly", set()), (None, {"linearizable"})])
def test_only_the_task_of_a_schedule_needs_no_request_to_exist(schedule, alarms):
    story = Story().event("submitted", "a", "pending", schedule=schedule).run("a")
    del story.final["a"]

    assert story.alarms() == alarms


def test_a_purged_task_is_no_longer_next_in_its_queue():
    story = Story().submit("a").submit("b").remove("a").run("b")
    del story.final["a"]

    assert story.alarms() == set()


@pytest.mark.parametrize(
    "options",
    [{"tenant": "acme"}, {"limits": {"api": 1}}, {"key": "k"}, {"put_in": "queue-of-its-type"}],
    ids=lambda options: next(iter(options)),
)
def test_a_task_that_waits_for_another_reason_may_be_overtaken(options):
    assert Story().submit("a", **options).submit("b").run("b").alarms() == set()


@pytest.mark.parametrize("options", [{}, {"tenant": "acme"}, {"limits": {"api": 1}}], ids=str)
def test_a_task_that_needs_the_same_must_not_be_overtaken(options):
    story = Story().submit("a", **options).submit("b", **options).run("b")

    assert story.alarms() == {"order and priority"}


@pytest.mark.parametrize(("hours", "status"), [(23, Status.BROKEN), (24, Status.HELD)])
def test_an_idempotency_key_may_be_forgotten_after_a_day(hours, status):
    story = Story().submit("a", idempotency_key="k").submit("b", idempotency_key="k")
    log = [Entry(1 + n, 1, codec.pack_entry(0, n * hours * 3_600_000, [])) for n in range(2)]

    assert idempotent(Evidence(rows=story.rows, logs={"node1": log})).status is status

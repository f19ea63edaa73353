"""Idempotency keys: for a day, a key identifies one task."""

import pytest

from quorate.base.values.new_task import Idempotency, NewTask, Policy
from quorate.base.values.rule_versions import DELETED_KEYS_FROM
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.idempotency import idempotency_keys, records
from quorate.cluster.state_machine.idempotency.records import REMEMBERED_MS, Keys
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.cluster.state_machine.snapshot.writer import dump
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, Submit, SubmittedTask
from quorate.cluster.state_machine.tasks.queries import GetCounts
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import load

PENDING = TaskStatus.PENDING


def keyed(task_id, key="k", body=b"body", **fields):
    return NewTask.of(task_id, "t", b"{}", "json", idempotency=Idempotency(key, body), **fields)


def submit(driver, *tasks):
    return driver.do(Submit(tasks))


def submitted(driver, *tasks):
    return list(submit(driver, *tasks).tasks)


def test_a_repeat_is_the_same_task(driver):
    first = submitted(driver, keyed("a"))
    again = submitted(driver, keyed("b"))

    assert first == [SubmittedTask("a", PENDING, is_duplicate=False)]
    assert again == [SubmittedTask("a", PENDING, is_duplicate=True)]
    assert (driver.kinds(), driver.find("b")) == ([], None)


def test_a_repeat_tells_how_far_the_task_is(driver):
    submit(driver, keyed("a"))
    driver.do(Cancel("a"))

    assert submitted(driver, keyed("b")) == [SubmittedTask("a", TaskStatus.CANCELLED, True)]


@pytest.mark.parametrize("retention_ms", [0, 60_000])
def test_a_repeat_of_a_task_that_has_completed_and_is_gone_says_so(driver, retention_ms):
    submit(driver, keyed("a", policy=Policy(retention_ms=retention_ms)))
    driver.worker()
    driver.complete("a")
    driver.after(1)
    driver.do(DeleteTask("a"))

    assert submitted(driver, keyed("b")) == [SubmittedTask("a", None, is_duplicate=True)]


def test_the_key_of_a_task_that_was_deleted_before_it_completed_is_refused(driver):
    submit(driver, keyed("a"))
    driver.do(PurgeQueue("o", "default"))

    refused = submit(driver, keyed("c", key="new"), keyed("b"))

    assert refused.refusal is Refusal.TASK_DELETED
    assert "task a, which was deleted before it completed: to run it again, use" in refused.detail
    assert driver.find("c") is None


def test_under_older_rules_the_key_of_a_deleted_task_is_a_repeat():
    driver = Driver(DELETED_KEYS_FROM - 1)
    submit(driver, keyed("a"))
    driver.do(DeleteTask("a"))

    assert submitted(driver, keyed("b")) == [SubmittedTask("a", None, is_duplicate=True)]


def test_a_deletion_is_not_overlooked_when_its_id_is_forgotten(driver, monkeypatch):
    monkeypatch.setattr(records, "DELETED_IDS_MAX", 1)
    submit(driver, keyed("a"), keyed("b", key="l"), keyed("waits", key="m"))
    driver.entry(DeleteTask("a"), DeleteTask("b"))
    driver.machine = load(dump(driver.machine))

    assert "which was deleted" in submit(driver, keyed("c", key="l")).detail
    assert "may have been deleted" in submit(driver, keyed("c")).detail
    assert submitted(driver, keyed("d", key="m")) == [SubmittedTask("waits", PENDING, True)]


def test_the_key_with_another_body_is_a_conflict(driver):
    submit(driver, keyed("a"))

    refused = submit(driver, keyed("b", body=b"other"))

    assert refused[:2] == (
        Refusal.IDEMPOTENCY_CONFLICT,
        "the idempotency key 'k' stands for another body: use another key",
    )
    assert driver.find("b") is None


def test_a_conflict_within_a_command_refuses_all_of_it(driver):
    refused = submit(driver, keyed("a"), keyed("b", key="l"), keyed("c", body=b"other"))

    assert refused.refusal is Refusal.IDEMPOTENCY_CONFLICT
    assert sum(number for _, number in driver.machine.answer(GetCounts()).by_status) == 0
    assert submitted(driver, keyed("d", key="l", body=b"new"))[0].is_duplicate is False


def test_a_repeat_within_a_command_is_the_same_task(driver):
    assert submitted(driver, keyed("a"), keyed("b"), keyed("c", key="l")) == [
        SubmittedTask("a", PENDING, is_duplicate=False),
        SubmittedTask("a", PENDING, is_duplicate=True),
        SubmittedTask("c", PENDING, is_duplicate=False),
    ]


def test_a_task_that_is_known_by_its_id_is_remembered_by_the_key(driver):
    driver.submit("a")

    by_id = submitted(driver, keyed("a"))
    by_key = submitted(driver, keyed("b"))

    assert by_id == by_key == [SubmittedTask("a", PENDING, is_duplicate=True)]


def test_a_known_key_goes_before_a_known_id(driver):
    driver.submit("other", type="x")
    submit(driver, keyed("a"))

    assert submitted(driver, keyed("other")) == [SubmittedTask("a", PENDING, is_duplicate=True)]


def test_a_key_is_forgotten_after_a_day(driver):
    submit(driver, keyed("a"))
    driver.after(REMEMBERED_MS - 1)
    before = submitted(driver, keyed("b", body=b"body"))
    due_ms = driver.machine.next_deadline().wall_ms
    driver.after(1)

    assert before[0].is_duplicate
    assert due_ms == driver.wall_ms
    assert submitted(driver, keyed("b", body=b"other"))[0].task_id == "b"


def test_a_repeat_does_not_make_it_last_longer(driver):
    submit(driver, keyed("a"))
    driver.after(REMEMBERED_MS // 2)
    submit(driver, keyed("a"))
    driver.after(REMEMBERED_MS // 2)

    assert submitted(driver, keyed("b"))[0].task_id == "b"


def test_keys_are_forgotten_within_the_entrys_bound(driver, monkeypatch):
    submit(driver, *(keyed(f"t{n}", key=f"k{n}") for n in range(5)))
    monkeypatch.setattr(timers, "UNITS_MAX", 2)

    left = []
    driver.after(REMEMBERED_MS)
    left.append(len(driver.machine.state.of(Keys)))
    while driver.machine.next_deadline().wall_ms == driver.wall_ms:
        driver.after(0)
        left.append(len(driver.machine.state.of(Keys)))

    assert left == [3, 1, 0]


def test_without_room_for_its_key_a_submission_is_refused(driver, monkeypatch):
    monkeypatch.setattr(idempotency_keys, "KEYS_MAX", 2)
    submit(driver, keyed("a", key="a"))

    refused = submit(driver, keyed("b", key="b"), keyed("c", key="c"))

    assert refused.refusal is Refusal.IDEMPOTENCY_FULL
    assert refused.detail == (
        "2 idempotency keys are remembered, which is the limit: try again later, or without one, "
        "or keep keys for less than 86,400 s (--idempotency-seconds)"
    )
    assert driver.find("b") is None


def test_repeats_and_tasks_without_a_key_need_no_room(driver, monkeypatch):
    monkeypatch.setattr(idempotency_keys, "KEYS_MAX", 1)
    submit(driver, keyed("a"))

    assert submitted(driver, keyed("b"), keyed("c"))[0].is_duplicate
    assert driver.submit("plain").tasks[0].is_duplicate is False


def test_the_same_new_key_needs_room_once(driver, monkeypatch):
    monkeypatch.setattr(idempotency_keys, "KEYS_MAX", 1)

    assert len(submitted(driver, keyed("a"), keyed("b"))) == 2

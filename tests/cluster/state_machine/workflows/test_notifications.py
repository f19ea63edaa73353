"""The task that `notify` submits."""

import json
from datetime import UTC, datetime, timedelta
from uuid import UUID

import msgpack
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from quorate.base.values.new_task import LEFT_OUT_BITS, Notify, TypeOptions
from quorate.cluster.state_machine.commands import SetCalendar
from quorate.cluster.state_machine.scheduling.commands import BeginTerm, SetTypeOptions
from quorate.cluster.state_machine.tasks.commands import Cancel, Complete, Retry
from tests.cluster.state_machine.workflows.conftest import JSON, LargeDriver, WorkflowDriver

HOOK = Notify("hook")
ENDS = {
    "completed": lambda driver: driver.succeed("a"),
    "failed": lambda driver: driver.give_up("a"),
    "cancelled": lambda driver: driver.do(Cancel("a")),
    "expired": lambda driver: driver.after(5),
}


def sent(driver):
    decoders = {JSON: json.loads, "application/msgpack": msgpack.unpackb}
    return [decoders[task.content_type](task.payload) for task in driver.listed(type="hook")]


def test_a_notification_describes_the_task_and_continues_its_trace(driver):
    driver.give_up("a", notify=HOOK, queue="q", meta=(("k", "é"),), traceparent="x")

    assert sent(driver) == [
        {
            "id": "a",
            "type": "a",
            "queue": "q",
            "status": "failed",
            "error": "broken",
            "result": None,
            "meta": {"k": "é"},
            "finished_at": "1970-01-01T00:16:40.000Z",
        }
    ]
    (task,) = driver.listed(origin="a")
    assert (task.traceparent, UUID(task.id).version, str(UUID(task.id))) == ("x", 7, task.id)


@pytest.mark.parametrize("on", [HOOK.on, ("failed",), ()])
@pytest.mark.parametrize("status", ENDS)
def test_only_the_chosen_ends_are_notified(driver, on, status):
    driver.put("a", notify=Notify("hook", on), ttl_ms=5)

    ENDS[status](driver)

    assert [each["status"] for each in sent(driver)] == [status] * (status in on)


def test_each_end_is_notified_once_and_a_deletion_is_none(driver):
    driver.give_up("a", notify=HOOK)
    driver.reload()
    driver.fail("a", retry=False)

    driver.entry(Retry("a"), Cancel("a"), Retry("a"), Cancel("a"), Retry("a"))
    driver.act("delete", type="a")

    assert [each["status"] for each in sent(driver)] == ["failed", "cancelled", "cancelled"]


@pytest.mark.parametrize(
    ("result", "content_type", "value"),
    [
        (b'{"n":[1]}', JSON, {"n": [1]}),
        (msgpack.packb({"n": b"1"}), "application/msgpack", {"n": b"1"}),
        (bytes(64 << 10), "image/png", bytes(64 << 10)),
        (bytes((64 << 10) + 1), "image/png", "left out"),
    ],
    ids=["json", "msgpack", "bytes", "too large"],
)
def test_a_result_of_up_to_64_kibibytes_is_included(driver, result, content_type, value):
    driver.do(Complete("a", driver.start("a", notify=HOOK).token, result, content_type))

    assert sent(driver)[0].get("result", "left out") == value


@pytest.mark.parametrize(("pinned", "queue"), [(None, "hooks"), ("mine", "mine")])
def test_a_notification_has_the_options_of_its_type_and_notifies_nobody(driver, pinned, queue):
    options = (
        TypeOptions("a", notify=Notify("hook", queue=pinned)),
        TypeOptions("hook", "hooks", max_attempts=12, notify=HOOK),
    )
    driver.do(SetTypeOptions((), options))
    driver.succeed("a", left_out=LEFT_OUT_BITS["notify"])

    driver.act("cancel")

    (task,) = driver.listed(type="hook")
    assert (task.queue, task.spec.policy.max_attempts, task.status) == (queue, 12, "cancelled")


def test_a_notification_fits_into_a_full_queue_and_a_full_memory(driver):
    driver.start("a", notify=HOOK)
    driver.queue(max_length=0)
    driver.do(BeginTerm(memory_bytes_max=1))

    driver.complete("a")

    assert len(sent(driver)) == 1


@pytest.mark.slow
@settings(max_examples=50, deadline=None)
@given(st.datetimes(timezones=st.just(UTC)))
@example(datetime(2000, 2, 29, 23, 59, 59, 999_000, UTC))
@example(datetime(2027, 1, 1, tzinfo=UTC))
@example(datetime(2028, 2, 29, tzinfo=UTC))
@example(datetime(2100, 3, 1, tzinfo=UTC))
def test_the_time_is_that_of_the_calendar(moment):
    driver = LargeDriver()
    unix_ms = (moment - datetime.fromtimestamp(0, UTC)) // timedelta(milliseconds=1)
    driver.do(SetCalendar(unix_ms - driver.wall_ms))

    driver.succeed("a", notify=HOOK)

    expected = moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    assert sent(driver)[0]["finished_at"] == expected


@pytest.mark.parametrize(
    ("version", "unset", "expected"),
    [
        (12, b"abc", {"result": 1, "result_unset": "abc"}),
        (12, b"a" * (64 << 10), {"result_bytes": 1}),
        (11, b"abc", {"result": 1}),
    ],
    ids=["named", "too large", "older rules"],
)
def test_a_notification_names_the_unset_fields_of_its_result(version, unset, expected):
    driver = WorkflowDriver(version)
    driver.put("a", notify=HOOK)
    driver.worker(types=("a",))

    driver.do(Complete("a", driver.token("a"), b"1", JSON, unset=unset))

    (data,) = sent(driver)
    assert {key: part for key, part in data.items() if key.startswith("result")} == expected

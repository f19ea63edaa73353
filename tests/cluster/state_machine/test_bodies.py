"""Large bodies are kept outside the state. Only queries read them, and only a bounded amount."""

import json
import random
from copy import deepcopy

import msgpack
import pytest

from quorate.base.values.new_task import Notify
from quorate.base.values.payloads import (
    INLINE_BYTES_MAX,
    JSON,
    MSGPACK,
    Joined,
    Stored,
    digest_of,
    is_same,
)
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster import codec
from quorate.cluster.bodies.live_list import LiveList
from quorate.cluster.state_machine.bodies import Bodies, BodiesMissing
from quorate.cluster.state_machine.commands import RaiseVersion, Refusal
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import HeldLease
from quorate.cluster.state_machine.output.commands import Emit, KeepLogs
from quorate.cluster.state_machine.output.queries import GetLogs, GetOutput
from quorate.cluster.state_machine.read_only.searches.causes import ListCauses
from quorate.cluster.state_machine.read_only.searches.queries import GetTask, ListDead, ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import Offer
from quorate.cluster.state_machine.scheduling.queries import HeldLeases, WorkerLeases
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Release, Report
from quorate.cluster.state_machine.tasks.queries import GetStatus
from quorate.cluster.state_machine.workflows.commands import NewStep
from quorate.cluster.state_machine.workflows.queries import GetSteps
from tests.cluster.state_machine.replaying import outcome
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, new, saved
from tests.cluster.state_machine.workload import workflow_entries

LARGE = b'"%s"' % (b"large" * 2_000)
MIB = bytes(1 << 20)


class Written(Bodies):
    """The bodies of a node that has moved all of them to files."""

    def get(self, _stored):
        return None

    unwritten = get


@pytest.fixture
def driver():
    return WorkflowDriver()


def loaded(frames, bodies=None):
    loader = codec.StateMachineLoader(bodies)
    for frame in frames:
        loader.feed(frame)
    return loader.finish()


def cold(driver):
    return loaded(codec.dump_state_machine(driver.machine), Written())


def live(machine):
    return list(LiveList.of(codec.dump_state_machine(machine)).references)


def reference(number, content):
    return Stored(number, len(content), digest_of(content))


SITES = {
    "data": (lambda driver: driver.submit("b", payload=LARGE), GetTask("b")),
    "child": (lambda driver: driver.add("a", new("b")._replace(payload=LARGE)), GetTask("b")),
    "result": (lambda driver: driver.complete("a", result=LARGE), GetTask("a")),
    "progress": (lambda driver: driver.do(Report("a", 1, LARGE)), GetTask("a")),
    "checkpoint": (lambda driver: driver.restart("a", LARGE), GetSteps("a")),
    "exception": (lambda driver: driver.do(Fail("a", 1, "no", exception=LARGE)), GetTask("a")),
    "step": (lambda driver: driver.add("a", saved("f", LARGE)), GetSteps("a")),
    "failed step": (
        lambda driver: driver.add("a", NewStep("f", error="no", exception=LARGE)),
        GetSteps("a"),
    ),
    "signal": (lambda driver: driver.signal("a", payload=LARGE), GetSteps("a")),
    "output": (lambda driver: driver.do(Emit("a", 1, 0, (LARGE,))), GetOutput("a")),
    "logs": (lambda driver: driver.do(KeepLogs("a", 1, 0, (LARGE,))), GetLogs("a")),
}


@pytest.mark.parametrize(("send", "query"), SITES.values(), ids=SITES)
def test_a_large_body_leaves_the_state_and_is_loaded_for_a_query(driver, send, query):
    driver.start("a")
    send(driver)
    machine = cold(driver)

    with pytest.raises(BodiesMissing) as missing:
        machine.answer(query)
    answer = machine.answer(query, dict.fromkeys(missing.value.bodies, LARGE))

    assert list(missing.value.bodies) == live(machine) == [reference(1, LARGE)]
    assert LARGE.decode() in repr(answer)
    assert machine.bytes_used < len(LARGE)
    assert b"large" not in b"".join(codec.dump_state_machine(machine))


@pytest.mark.parametrize(
    ("version", "size", "count"),
    [
        (NEWEST_VERSION, INLINE_BYTES_MAX, 0),
        (NEWEST_VERSION, INLINE_BYTES_MAX + 1, 1),
        (3, 9_999, 0),
    ],
)
def test_only_large_bodies_are_stored_and_only_from_the_upgrade_on(version, size, count):
    driver = WorkflowDriver(version)

    driver.submit("a", payload=bytes(size))
    driver.do(RaiseVersion(NEWEST_VERSION))

    assert driver.submit("a", payload=bytes(size)).tasks[0].is_duplicate
    assert driver.machine.newest_body == len(live(driver.machine)) == count


def test_repetitions_are_recognised_without_bodies_and_store_none(driver):
    driver.worker()
    driver.submit("a", payload=LARGE)
    driver.do(Report("a", 1, LARGE))
    driver.machine = cold(driver)

    assert driver.submit("a", payload=LARGE).tasks[0].is_duplicate
    assert driver.submit("a", payload=LARGE.upper()).refusal is Refusal.ID_CONFLICT
    assert driver.do(Report("a", 1, LARGE)).is_duplicate
    assert driver.do(Complete("a", 9, LARGE)).refusal is Refusal.LEASE_LOST
    assert driver.machine.newest_body == 2


def test_a_joined_payload_is_compared_part_by_part():
    joined = Joined((b"[", reference(1, LARGE), b"]"))
    given = [form % LARGE for form in (b"[%s]", b"[%s] ", b"[%s", b"[ %s]")]

    assert [is_same(joined, each) for each in given] == [True, False, False, False]
    assert {joined, deepcopy(joined)} == {joined}


def test_offers_statuses_and_held_leases_need_no_bodies(driver):
    driver.register()
    driver.submit("a", payload=LARGE)
    driver.machine = cold(driver)

    offered = driver.do(Offer("w", 1, 1, is_standing=True))

    assert offered.leases == (HeldLease("a", 1, cancel_requested=False),)
    assert driver.machine.answer(HeldLeases("w")) == offered.leases
    assert driver.machine.answer(GetStatus("a")) == ("default", "processing", False)


@pytest.mark.parametrize(
    ("content_type", "result", "decode", "value"),
    [
        (JSON, LARGE, json.loads, json.loads(LARGE)),
        (MSGPACK, msgpack.packb([LARGE]), msgpack.unpackb, [LARGE]),
        ("image/png", LARGE, msgpack.unpackb, LARGE),
    ],
    ids=["json", "msgpack", "other"],
)
def test_a_notification_keeps_the_result_of_a_removed_task_alive(
    driver, content_type, result, decode, value
):
    driver.start("a", notify=Notify("mail"), retention_ms=0)

    driver.do(Complete("a", 1, result, content_type))
    driver.reload()
    driver.machine = loaded(codec.dump_state_machine(driver.machine))

    (notification,) = driver.listed()
    assert decode(notification.payload)["result"] == value
    assert live(driver.machine) == [reference(1, result)]


def test_the_live_list_has_each_reference_once_in_order_and_no_replaced_one(driver):
    driver.start("a")
    driver.submit("b", payload=LARGE, depends_on=("a",))
    for progress in (LARGE, LARGE.upper()):
        driver.do(Report("a", 1, progress))

    driver.complete("a", result=LARGE)

    assert [stored.number for stored in live(driver.machine)] == [1, 3, 4]


@pytest.mark.parametrize(
    "query",
    [ListTasks(), ListDead(), ListTasks(TaskFilter(text="x")), ListCauses(TaskFilter(text="x"))],
)
def test_a_query_reports_all_that_it_misses_at_once(driver, query):
    driver.submit(*"abc", payload=LARGE)
    for task_id in "abc":
        driver.give_up(task_id)

    with pytest.raises(BodiesMissing) as missing:
        cold(driver).answer(query)

    assert len(missing.value.bodies) == 3


@pytest.mark.parametrize("site", ["data", "result", "progress", "exception"])
def test_a_list_marks_only_the_task_whose_body_is_lost(driver, site):
    send, query = SITES[site]
    driver.start("a")
    send(driver)
    driver.submit("intact", payload=LARGE)

    page = driver.machine.answer(ListTasks(), {reference(1, LARGE): b""})

    (marked,) = [task for task in page.tasks if task.has_lost_bodies]
    assert (marked.id, page.tasks[0].payload) == (query.task_id, LARGE)
    assert "b''" not in repr(marked)


def test_a_query_that_misses_bodies_passes_on_those_that_it_has_found(driver):
    driver.submit("a", "b", payload=LARGE)
    first = {reference(1, LARGE): LARGE}

    with pytest.raises(BodiesMissing) as missing:
        cold(driver).answer(ListTasks(), first)

    assert (missing.value.found, missing.value.bodies) == (first, (reference(2, LARGE),))


@pytest.mark.parametrize("listing", [ListTasks, ListDead])
def test_a_page_ends_when_it_has_read_enough(driver, listing):
    driver.submit(*"0123456789", payload=MIB)
    for task_id in "0123456789":
        driver.give_up(task_id)

    first = driver.machine.answer(listing())
    second = driver.machine.answer(listing(cursor=first.next))

    assert (len(first.tasks), second.next) == (8, None)
    assert sorted(task.id for task in first.tasks + second.tasks) == [*"0123456789"]


def test_a_read_of_leases_is_bounded_and_does_not_count_skipped_ones(driver):
    driver.worker(slots=4)
    driver.submit(*"abcd", payload=LARGE)

    query = WorkerLeases("w", skips={2}.__contains__, bytes_max=len(LARGE))

    assert [lease.task_id for lease in driver.machine.answer(query)] == ["a", "c"]


def test_a_page_of_output_is_bounded_if_little_is_left_of_each_body(driver):
    driver.start("a")
    driver.add("a", saved("f"))
    for _ in range(10):
        token = driver.token("a")
        driver.do(Emit("a", token, 0, (b"kept", bytes(1_000_000)), steps=(None, "unsaved")))
        driver.do(Release("a", token))
        driver.start("a")

    first = driver.machine.answer(GetOutput("a"))
    second = driver.machine.answer(GetOutput("a", first.next))

    assert (first.values, second.values) == ((b"kept",) * 8, (b"kept",) * 2)


@pytest.mark.slow
def test_a_node_without_any_body_in_memory_applies_a_log_like_the_others():
    warm, without = StateMachine(), StateMachine(bodies=Written())

    for index, raw in enumerate(workflow_entries(random.Random(1), 150), start=1):
        assert outcome(without, raw, index) == outcome(warm, raw, index)

    assert live(without) == live(warm) != []

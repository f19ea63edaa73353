"""Searches find the same tasks in memory and in the archive, in JSON and in msgpack."""

import json

import msgpack
import pytest

from quorate.base.values.payloads import JSON, MSGPACK
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.former_rules.former_error_filter import FormerErrorFilter
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from tests.cluster.state_machine.archive.archiving import Archiving
from tests.cluster.state_machine.archive.test_equivalence import listed

CELERY = {"kwargs": "…", "celery": {"body": json.dumps([[], {"id": 'é"7'}, {}])}}
SECRET = {"id": {"$encrypted": "gcm:a:b"}, "$encrypted_argument": "id"}


def found(driver, **wanted):
    return [task.id for task in listed(driver, ListTasks(TaskFilter(**wanted)))]


def is_found(data, wanted, **options):
    driver = Archiving()
    driver.worker(slots=2)
    as_json = json.dumps(data, ensure_ascii=False).encode()
    driver.submit("a", payload=as_json, content_type=JSON, **options)
    driver.submit("b", payload=msgpack.packb(data), content_type=MSGPACK, **options)
    in_memory = found(driver, **wanted)
    driver.work_off()
    driver.after(1_000)
    assert driver.is_archived("a")
    assert found(driver, **wanted) == in_memory
    assert len(in_memory) != 1
    return bool(in_memory)


@pytest.mark.parametrize(("name", "matches"), [("order_id", True), ("args", True), ("note", False)])
def test_a_positional_argument_of_django_has_its_name(name, matches):
    wanted = {"arguments": ((name, "4711"),)}
    meta = (("django_parameters", "order_id,note"),)

    assert is_found({"args": [4711, "x"], "kwargs": {}}, wanted, meta=meta) == matches


@pytest.mark.parametrize(
    ("data", "search", "matches"),
    [
        *[({"id": each}, "id=4711", True) for each in (4711, "4711", 4711.0, [1, 4711])],
        *[({"id": each}, "id=4711", False) for each in (47110, "x4711", -4711, {"a": 4711})],
        *[({"id": n}, f"id={n}", True) for n in (0, -1, 2**64 - 1, -(2**63), 1e-7, 1e300, None)],
        ({"order_id": 4711}, "id=4711", False),
        ({"id": 2**53 + 1}, f"id={2**53}", False),
        ({"id": 1}, f"id={10**20 - 1}", False),
        ({"id": 7}, "id=007", False),
        ({"id": True, "n": 1}, "id=1", False),
        ({"id": True}, "id=true", True),
        ({"id": ""}, "id=", True),
        ({"sum": 19.9}, "sum=19.90", True),
        ({"to": 'a "b"\n😀'}, 'to=a "b"\n😀', True),
        ({"order": {"id": 7}, "user": {"id": 8}}, "order.id=7", True),
        ({"order": {"id": 7}, "user": {"id": 8}}, "order.id=8", False),
        ({"args": [], "kwargs": {"id": 7}, "note": "x" * 600}, "id=7", True),
        (CELERY, 'id=é"7', True),
        (SECRET, "id=gcm:a:b", False),
        (SECRET, "$encrypted=gcm:a:b", False),
    ],
)
def test_an_argument_must_be_equal_as_a_whole(data, search, matches):
    assert is_found(data, {"arguments": (tuple(search.split("=")),)}) is matches


@pytest.mark.parametrize("data", [7, [7], {"args": [7], "kwargs": {}}])
def test_an_only_argument_without_a_name_needs_the_type(data):
    wanted = {"arguments": (("id", "7"),)}

    assert not is_found(data, wanted)
    assert is_found(data, {**wanted, "type": "t"})


@pytest.mark.parametrize("name", ["id", "other"])
def test_an_only_argument_with_a_name_matches_only_that(name):
    assert is_found(7, {"arguments": ((name, "7"),), "type": "t"}, argument="id") is (name == "id")


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (147110, "4711"),
        (7, "7"),
        (-19.99, "-19.9"),
        (1.5e-5, "5e-05"),
        (1e16, "e+16"),
        ('"\n', '"\n'),
    ],
)
@pytest.mark.parametrize("padding", [0, 600])
def test_a_text_is_found_in_numbers_and_in_escaped_strings(value, text, padding):
    assert is_found([value, "x" * padding] if padding else value, {"text": text})


def test_data_in_an_unknown_format_has_no_arguments():
    driver = Archiving()
    driver.submit("a", payload=b'{"id":7}', content_type="text/plain")

    assert found(driver, arguments=(("id", "7"),), type="t") == []


def test_a_cancel_takes_the_waiting_tasks_with_the_argument_and_the_text():
    driver = Archiving()
    for name, data in {
        "a": (7, "eu"),
        "b": (77, "eu"),
        "c": (7, "us"),
        "d": (7, "eu" * 300),
    }.items():
        driver.submit(
            name, payload=msgpack.packb({"id": data[0], "in": data[1]}), content_type=MSGPACK
        )

    driver.do(
        ActOnTasks("o", OperationKind.CANCEL, TaskFilter(arguments=(("id", "7"),), text="eu"))
    )

    assert [name for name in "abcd" if driver.status(name) == "cancelled"] == ["a", "d"]


@pytest.mark.parametrize(
    "wanted",
    [
        {"arguments": (("a", "b"),)},
        {"error": FormerErrorFilter(group="")},
        {"error": FormerErrorFilter(code="-")},
        {"skips_children": True},
    ],
)
def test_earlier_rules_refuse_an_action_with_a_new_filter(wanted):
    action = ActOnTasks("o", OperationKind.DELETE, TaskFilter(**wanted))

    assert Archiving(rules=7).do(action).refusal is Refusal.UPGRADE_PENDING

"""Idempotency keys: how requests give them, and which bodies count as equal."""

from __future__ import annotations

from typing import Any

import aiohttp
import msgpack
import pytest

from quorate.base.values.new_task import Backoff, Idempotency
from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.gateway.submitting import submissions
from quorate.protocol.wire.encoding import Format
from quorate.protocol.wire.ids import new_id
from tests.gateway.resources.test_requests import TASK, complaints

PLAIN = SubmitDefaults()


def key_of(members: dict[str, object], **headers: str) -> Idempotency | None:
    """The key that the state machine receives for a submission."""
    names = {name.replace("_", "-"): value for name, value in headers.items()}
    return submissions.new_task(TASK | members, names, PLAIN, Format.JSON).idempotency


def digest(members: dict[str, object], written_in: Format = Format.JSON) -> bytes:
    """The digest of a submission with a key."""
    body = TASK | members | {"idempotency_key": "k"}
    new = submissions.new_task(body, {}, PLAIN, written_in)
    assert new.idempotency is not None
    return new.idempotency.body


def unique(members: dict[str, object], written_in: Format = Format.JSON) -> bytes:
    """The digest of a unique task."""
    body = {"unique": "waiting"} | TASK | members
    new = submissions.new_task(body, {}, PLAIN, written_in)
    assert new.extras is not None
    assert new.extras.unique is not None
    return new.extras.unique.digest


def test_a_submission_without_a_key_has_none() -> None:
    assert key_of({}) is None


def test_a_member_and_a_header_are_the_same_key() -> None:
    member = key_of({"idempotency_key": "k"})

    assert member is not None
    assert member.key == "k"
    assert member == key_of({}, Idempotency_Key="k")
    assert member == key_of({"idempotency_key": "k"}, Idempotency_Key="k")


@pytest.mark.parametrize(
    ("header", "key"),
    [('"k"', "k"), (r'"a \"b\" \\"', 'a "b" \\'), ('"k', '"k'), ('"a"b"', '"a"b"'), ('k"', 'k"')],
)
def test_a_header_may_be_in_quotes(header: str, key: str) -> None:
    names = {"Idempotency-Key": header}
    new = submissions.new_task(TASK, names, PLAIN, Format.JSON)

    assert new.idempotency is not None
    assert new.idempotency.key == key


def test_a_member_and_a_header_that_differ_are_refused() -> None:
    told = complaints(lambda: key_of({"idempotency_key": "k"}, Idempotency_Key="l"))

    assert told == {
        "Idempotency-Key": "differs from idempotency_key in the body: send only one of them"
    }


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ("", "must have 1 to 255 characters, has 0"),
        ("x" * 256, "must have 1 to 255 characters, has 256"),
        ("a\tb", "must be printable UTF-8 text"),
        ("a\udcff", "must be printable UTF-8 text"),
    ],
)
def test_a_header_that_is_no_key_is_refused(value: str, message: str) -> None:
    assert complaints(lambda: key_of({}, Idempotency_Key=value)) == {"Idempotency-Key": message}


@pytest.mark.parametrize(
    "members",
    [
        {"priority": "normal", "queue": "default", "delay": 0, "max_attempts": 4},
        {"id": new_id()},
        {"backoff": {"initial": 5}},
        {"meta": {}},
        {"limits": {}},
    ],
)
def test_what_is_left_out_is_what_is_filled_in(members: dict[str, object]) -> None:
    assert digest(members) == digest({})


@pytest.mark.parametrize(
    "members",
    [
        {"data": 2},
        {"data": 1.0},
        {"data": True},
        {"data": "1"},
        {"type": "other"},
        {"queue": "other"},
        {"priority": 5},
        {"delay": 1},
        {"run_at": "2999-01-01T00:00:00Z"},
        {"max_attempts": 5},
        {"backoff": {"jitter": 0}},
        {"ttl": 5},
        {"requires": ["gpu"]},
        {"meta": {"a": "b"}},
        {"key": "a"},
        {"tenant": "a"},
        {"limits": {"a": 1}},
        {"unique": "waiting"},
    ],
)
def test_another_body_has_another_digest(members: dict[str, object]) -> None:
    assert digest(members) != digest({})


def test_a_key_s_options_belong_to_the_body() -> None:
    assert digest({"key": "a"}) != digest({"key": "b"})
    assert digest({"key": "a"}) == digest({"key": "a", "key_on_failure": "continue"})
    assert digest({"key": "a"}) != digest({"key": "a", "key_on_failure": "hold"})


def test_digests_are_those_of_the_released_version() -> None:
    members: dict[str, object] = {"data": {"a": [1, b"x"]}, "queue": "q", "meta": {"k": "v"}}

    assert digest(members).hex() == "fc59a3db9f59c8baa2997c4cdf860cda"


def test_tasks_are_equal_if_type_and_data_are() -> None:
    data = {"a": 1, "b": b"x"}
    turned = {"b": b"x", "a": 1}
    others = {"priority": 9, "unique": 60, "tenant": "a", "id": new_id()}

    assert unique({"data": data}) == unique({"data": turned} | others, Format.MSGPACK)
    assert len(unique({})) == 16
    for other in ({"data": 2}, {"type": "other"}):
        assert unique(other) != unique({})


def test_a_unique_key_alone_decides() -> None:
    key = {"unique_key": "a"}

    assert unique(key) == unique(key | {"type": "other", "queue": "other", "data": 2})
    assert unique(key) != unique({"unique_key": "b"})
    assert unique(key) != unique({"data": "a"})


def test_the_way_it_is_written_makes_no_other_body() -> None:
    data = {"a": 1, "b": {"c": b"x", "d": None}}
    turned = {"b": {"d": None, "c": b"x"}, "a": 1}

    assert digest({"data": data}) == digest({"data": turned}, Format.MSGPACK)


def test_another_nodes_defaults_make_another_body() -> None:
    elsewhere = SubmitDefaults(max_attempts=9, backoff=Backoff())
    new = submissions.new_task(TASK | {"idempotency_key": "k"}, {}, elsewhere, Format.JSON)

    assert new.idempotency is not None
    assert new.idempotency.body != digest({})


async def post(http: aiohttp.ClientSession, key: str, **members: object) -> tuple[int, Any]:
    """Submit with a key; return the response's status and object."""
    body = {"type": "process", "data": {"a": 1, "b": 2}, **members}
    async with http.post("/tasks", json=body, headers={"Idempotency-Key": key}) as answer:
        return answer.status, await answer.json(content_type=None)


@pytest.mark.asyncio(loop_scope="module")
async def test_a_repeat_is_answered_with_the_first_task(http: aiohttp.ClientSession) -> None:
    key = new_id()
    status, first = await post(http, key)
    repeated_status, repeated = await post(http, key, data={"b": 2, "a": 1})

    assert (status, repeated_status) == (201, 200)
    assert repeated == first | {"duplicate": True}


@pytest.mark.asyncio(loop_scope="module")
async def test_a_repeat_in_another_format_is_the_same(http: aiohttp.ClientSession) -> None:
    key = new_id()
    _, first = await post(http, key)
    body = msgpack.packb(
        {"idempotency_key": key, "data": {"b": 2, "a": 1}, "type": "process", "priority": 4}
    )

    headers = {"Content-Type": "application/msgpack", "Accept": "application/json"}
    async with http.post("/tasks", data=body, headers=headers) as answer:
        repeated = await answer.json()

    assert answer.status == 200
    assert repeated["task_id"] == first["task_id"]


@pytest.mark.asyncio(loop_scope="module")
async def test_the_key_with_another_body_is_a_conflict(http: aiohttp.ClientSession) -> None:
    key = new_id()
    await post(http, key)

    status, problem = await post(http, key, data=5)

    assert (status, problem["code"]) == (409, "idempotency_conflict")
    assert key in problem["detail"]


@pytest.mark.asyncio(loop_scope="module")
async def test_a_key_outlives_its_task(
    http: aiohttp.ClientSession, replica: Replica, queue: str
) -> None:
    key = new_id()
    _, first = await post(http, key, queue=queue)
    await replica.propose(PurgeQueue(new_id(), queue))

    status, repeated = await post(http, key, queue=queue)

    assert (status, repeated["code"]) == (409, "task_deleted")
    assert first["id"] in repeated["detail"]

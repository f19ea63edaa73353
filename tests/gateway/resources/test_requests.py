"""Which request bodies are valid, and which commands they become."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.base.values.new_task import Backoff, Extras, Policy, TypeOptions, UniqueAmong
from quorate.cluster.results import Consistency
from quorate.cluster.state_machine.model import TaskStatus
from quorate.gateway.resources import searches, worker_requests, workers
from quorate.gateway.resources.catalogue import CALLS
from quorate.gateway.schema import problems, queries
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.gateway.submitting import submissions
from quorate.protocol.wire.encoding import Format
from quorate.protocol.wire.ids import normalized

PLAIN = SubmitDefaults()

ID = "017f22e2-79b0-7cc3-98c4-dc0c0c07398f"
TASK = {"type": "process", "data": 1}


def new_task(body: object, **headers: str) -> Any:
    """The task that a JSON submission becomes, with the usual defaults."""
    names = {name.replace("_", "-"): value for name, value in headers.items()}
    return submissions.new_task(body, names, SubmitDefaults(), Format.JSON)


def complaints(call: Callable[[], object]) -> dict[str, str]:
    """The error message for each invalid field of the call."""
    with pytest.raises(Problem) as raised:
        call()
    assert raised.value.status == 422
    return {error.field: error.message for error in raised.value.errors}


def test_what_the_submitter_leaves_out_is_filled_in() -> None:
    task = new_task(TASK)

    assert normalized(task.id) == task.id
    assert task.payload == b"1"
    assert task.spec.content_type == "application/json"
    assert (task.spec.queue, task.spec.priority, task.delay_ms, task.run_at_ms) == (
        "default",
        4,
        0,
        None,
    )
    assert task.spec.policy == Policy()


def test_seconds_become_milliseconds_and_fractions_thousandths() -> None:
    backoff = {"initial": 0.5, "multiplier": 1.25, "max": 10, "jitter": 0}

    task = new_task(
        TASK | {"delay": 0.0015, "backoff": backoff, "timeout": 1, "ttl": 2.5, "retention": 0}
    )

    assert task.delay_ms == 2
    assert task.spec.policy == Policy(4, Backoff(500, 1_250, 10_000, 0), 1_000, 2_500, 0)


def test_defaults_of_the_node_stand_where_the_submitter_is_silent() -> None:
    standard = SubmitDefaults(max_attempts=9, backoff=Backoff(1, 2_000, 3, 4))

    task = submissions.new_task(TASK | {"backoff": {"max": 60}}, {}, standard, Format.JSON)

    assert task.spec.policy.max_attempts == 9
    assert task.spec.policy.backoff == Backoff(1, 2_000, 60_000, 4)


@pytest.mark.parametrize(
    ("priority", "number"),
    [("low", 1), ("normal", 4), ("high", 7), ("critical", 9), (0, 0), (9, 9), (4.0, 4)],
)
def test_priorities_are_words_or_digits(priority: object, number: int) -> None:
    assert new_task(TASK | {"priority": priority}).spec.priority == number


@pytest.mark.parametrize(
    ("run_at", "milliseconds"),
    [
        ("1970-01-01T00:00:00Z", 0),
        ("1970-01-01T00:00:01.5Z", 1_500),
        ("1970-01-01t01:00:00.001+01:00", 1),
        ("2024-02-29T00:00:00-23:59", 1_709_251_140_000),
        ("9999-12-31T23:59:59.999999Z", 253_402_300_799_999),
    ],
)
def test_run_at_is_rfc_3339(run_at: str, milliseconds: int) -> None:
    assert new_task(TASK | {"run_at": run_at}).run_at_ms == milliseconds


def test_tags_are_a_sorted_set_and_meta_is_ordered() -> None:
    task = new_task(TASK | {"requires": ["gpu", "arm", "gpu"], "meta": {"b": "2", "a": ""}})

    assert task.spec.requires == ("arm", "gpu")
    assert task.extras == Extras(meta=(("a", ""), ("b", "2")))


def test_flow_control_is_passed_on() -> None:
    task = new_task(
        TASK
        | {"key": "order-7", "key_on_failure": "hold", "tenant": "acme", "unique": 1.5}
        | {"limits": {"openai": 2, "db": 1}}
    )

    assert (task.spec.holds_key, task.spec.tenant) == (True, "acme")
    assert task.spec.limits == (("db", 1), ("openai", 2))
    assert task.extras.key == "order-7"
    assert task.extras.unique[1:] == (UniqueAmong.RECENT, 1_500, True)


def test_the_options_that_a_submission_omits_are_marked() -> None:
    given = {"limits": {"openai": 1}}

    assert new_task(TASK).spec.left_out == 0b11111111111
    assert new_task(TASK | given).spec.left_out == 0b10111111111


def test_a_worker_states_the_limits_of_a_type() -> None:
    body = {"types": ["ask"], "options": {"ask": {"limits": {"openai": 1}}}}
    stated = worker_requests.registration_of(body, PLAIN, node="n").options

    assert stated is not None
    assert stated.options == (TypeOptions("ask", limits=(("openai", 1),)),)


def test_a_well_formed_trace_is_carried_and_another_ignored() -> None:
    trace = f"00-{'a' * 32}-{'b' * 16}-01"

    assert new_task(TASK, traceparent=trace).extras == Extras(traceparent=trace)
    assert new_task(TASK, traceparent=trace.upper()).extras is None
    assert new_task(TASK, traceparent=f"00-{'0' * 32}-{'b' * 16}-01").extras is None


@pytest.mark.parametrize(
    ("members", "field", "message"),
    [
        ({"typ": "x"}, "typ", "unknown field"),
        ({"priorty": 1}, "priorty", "unknown field"),
        ({"x" * 1_000: 1}, "x" * 64, "unknown field"),
        ({"id": 7}, "id", "must be a UUID"),
        ({"id": "x"}, "id", "must be a UUID"),
        ({"type": ""}, "type", "1 to 255 characters, has 0"),
        ({"type": "x" * 256}, "type", "1 to 255 characters, has 256"),
        ({"type": 5}, "type", "must be a string"),
        ({"type": b"process"}, "type", "must be a string"),
        ({"queue": ""}, "queue", "1 to 128 letters"),
        ({"queue": "a/b"}, "queue", "1 to 128 letters"),
        ({"queue": "a\n"}, "queue", "1 to 128 letters"),
        ({"queue": ".."}, "queue", "1 to 128 letters"),
        ({"queue": ["a"]}, "queue", "1 to 128 letters"),
        ({"priority": 10}, "priority", "0 to 9"),
        ({"priority": -1}, "priority", "0 to 9"),
        ({"priority": True}, "priority", "0 to 9"),
        ({"priority": 4.5}, "priority", "0 to 9"),
        ({"priority": "urgent"}, "priority", "low, normal, high, critical"),
        ({"delay": -1}, "delay", "0 to 315,360,000"),
        ({"delay": 1e300}, "delay", "0 to 315,360,000"),
        ({"delay": "5"}, "delay", "must be a number"),
        ({"delay": False}, "delay", "must be a number"),
        ({"delay": 2**64 - 1}, "delay", "must be a number"),
        ({"run_at": 5}, "run_at", "RFC 3339"),
        ({"run_at": "2024-01-01"}, "run_at", "RFC 3339"),
        ({"run_at": "2024-01-01T00:00:00"}, "run_at", "RFC 3339"),
        ({"run_at": "2023-02-29T00:00:00Z"}, "run_at", "there is no 2023-02-29"),
        ({"run_at": "2024-01-01T24:00:01Z"}, "run_at", "there is no 24:00:01Z"),
        ({"run_at": "2024-01-01T00:00:60Z"}, "run_at", "RFC 3339"),
        ({"run_at": "2024-01-01T00:00:00+25:00"}, "run_at", "RFC 3339"),
        ({"run_at": "٢٠٢٤-01-01T00:00:00Z"}, "run_at", "RFC 3339"),
        ({"run_at": "2024-01-01T00:00:00Z", "delay": 1}, "run_at", "cannot be combined with delay"),
        ({"max_attempts": 0}, "max_attempts", "1 to 1000"),
        ({"max_attempts": 1_001}, "max_attempts", "1 to 1000"),
        ({"max_attempts": 2.5}, "max_attempts", "1 to 1000"),
        ({"backoff": 5}, "backoff", "must be an object"),
        ({"backoff": {"initial": -1}}, "backoff.initial", "must be a number from 0"),
        ({"backoff": {"jitter": 1.1}}, "backoff.jitter", "from 0 to 1"),
        ({"backoff": {"multiplier": 0.5}}, "backoff.multiplier", "from 1 to 1,000"),
        ({"backoff": {"factor": 2}}, "backoff.factor", "unknown field"),
        ({"timeout": 0}, "timeout", "from 0.001"),
        ({"timeout": {}}, "timeout", "must be a number"),
        ({"ttl": -5}, "ttl", "from 0.001"),
        ({"retention": []}, "retention", "must be a number"),
        ({"requires": "gpu"}, "requires", "must be a list"),
        ({"requires": ["gpu", 5]}, "requires[1]", "must be a string"),
        ({"requires": ["x"] * 33}, "requires", "0 to 32 items, has 33"),
        ({"meta": ["a"]}, "meta", "object of strings"),
        ({"meta": {"a": 1}}, "meta.a", "must be a string"),
        ({"meta": {"a": "x" * 1_025}}, "meta.a", "0 to 1024 characters, has 1025"),
        ({"meta": {"x" * 257: ""}}, "meta", "0 to 256 characters, has 257"),
        ({"meta": {str(n): "" for n in range(65)}}, "meta", "at most 64 members, has 65"),
        ({"depends_on": ["a"]}, "depends_on[0]", "must be a UUID"),
        ({"on_dependency": "run"}, "on_dependency", "together with depends_on"),
        ({"notify": {"type": "t", "on": ["pending"]}}, "notify.on[0]", "must be one of completed"),
        ({"key": ""}, "key", "1 to 255 characters, has 0"),
        ({"key": 5}, "key", "must be a string"),
        ({"key": "a", "key_on_failure": "stop"}, "key_on_failure", "one of continue, hold"),
        ({"key_on_failure": "hold"}, "key_on_failure", "only be given together with key"),
        ({"tenant": "x" * 129}, "tenant", "1 to 128 characters, has 129"),
        ({"limits": ["openai"]}, "limits", "must be an object"),
        ({"limits": {"openai": 0}}, "limits.openai", "1 to 1000"),
        ({"limits": {"openai": 1_001}}, "limits.openai", "1 to 1000"),
        ({"limits": {"a b": 1}}, "limits", "1 to 128 letters"),
        ({"limits": {f"a{n}": 1 for n in range(9)}}, "limits", "at most 8 members, has 9"),
        ({"unique": "always"}, "unique", "waiting, unfinished, or a number of seconds from 1"),
        ({"unique": 0.5}, "unique", "waiting, unfinished, or a number of seconds from 1"),
        ({"unique": True}, "unique", "waiting, unfinished, or a number of seconds from 1"),
        ({"unique": 5, "unique_key": ""}, "unique_key", "1 to 255 characters, has 0"),
        ({"unique_key": "a"}, "unique_key", "only be given together with unique"),
        ({"idempotency_key": 5}, "idempotency_key", "must be a string"),
        ({"idempotency_key": ""}, "idempotency_key", "1 to 255 characters, has 0"),
        ({"idempotency_key": "x" * 256}, "idempotency_key", "1 to 255 characters, has 256"),
    ],
)
def test_a_wrong_member_is_named_with_its_limit(
    members: dict[str, object], field: str, message: str
) -> None:
    assert message in complaints(lambda: new_task(TASK | members))[field]


@pytest.mark.parametrize("body", [None, 5, "x", [TASK], b"{}", True])
def test_a_body_that_is_no_object_is_refused(body: object) -> None:
    assert complaints(lambda: new_task(body)) == {"": "the body must be an object"}


def test_every_mistake_is_told_at_once() -> None:
    told = complaints(lambda: new_task({"priority": 99, "nope": 1, "backoff": {"max": "x"}}))

    assert set(told) == {"type", "priority", "nope", "backoff.max"}


def test_data_is_counted_as_it_is_stored() -> None:
    largest = "x" * (PAYLOAD_BYTES_MAX - 2)

    assert len(new_task({"type": "t", "data": largest}).payload) == PAYLOAD_BYTES_MAX
    with pytest.raises(Problem, match=r"1,048,577 bytes, the limit is 1,048,576") as raised:
        new_task({"type": "t", "data": largest + "x"})
    assert raised.value.status == 413


@pytest.mark.parametrize(
    ("name", "body", "field"),
    [
        ("register", {"slots": 0}, "slots"),
        ("register", {"queues": []}, "queues"),
        ("register", {"queues": ["a", "b/c"]}, "queues[1]"),
        ("register", {"types": "x"}, "types"),
        ("lease", {"max": 0}, "max"),
        ("lease", {"wait": -1}, "wait"),
        ("lease", {"slots": 1}, "slots"),
        ("heartbeat", {"lease_tokens": 1}, "lease_tokens"),
        ("heartbeat", {"lease_tokens": [1, "2"]}, "lease_tokens[1]"),
        ("complete", {}, "lease_token"),
        ("fail", {"error": "no luck"}, "lease_token"),
        ("fail", {"lease_token": 1, "error": "", "retry": 0}, "retry"),
        ("release", {"lease_token": 0}, "lease_token"),
        ("release", {"lease_token": 1.5}, "lease_token"),
        ("release", {"lease_token": 2**63}, "lease_token"),
        ("progress", {"lease_token": 1}, "progress"),
        ("drain", {"a": 1}, "a"),
    ],
)
def test_a_workers_wrong_member_is_named(name: str, body: object, field: str) -> None:
    assert field in complaints(lambda: problems.parse(CALLS[name].body.shape, body))


@pytest.mark.parametrize(
    ("query", "field"),
    [
        ({"status": "done"}, "status"),
        ({"status": ""}, "status"),
        ({"limit": "0"}, "limit"),
        ({"limit": "-1"}, "limit"),
        ({"limit": "1.5"}, "limit"),
        ({"limit": "1e3"}, "limit"),
        ({"limit": "٣"}, "limit"),
        ({"limit": "9" * 40}, "limit"),
        ({"cursor": "t"}, "cursor"),
        ({"cursor": "t-1"}, "cursor"),
        ({"cursor": "17"}, "cursor"),
        ({"cursor": "w17"}, "cursor"),
        ({"worker": "w1"}, "worker"),
        ({"queue": "a b"}, "queue"),
        ({"consistency": "eventual"}, "consistency"),
        ({"min_index": "-1"}, "min_index"),
        ({"parent": "a"}, "parent"),
        ({"signal": "a#1"}, "signal"),
        ({"wait": "1"}, "wait"),
    ],
)
def test_a_wrong_filter_is_named(query: dict[str, str], field: str) -> None:
    assert field in complaints(lambda: CALLS["tasks"].query.parse(query))


@pytest.mark.parametrize("wait", ["", "-1", "nan", "inf", "1e9", "0x10", " 1", "1s", "9" * 13])
def test_a_wait_that_is_no_plain_number_is_refused(wait: str) -> None:
    assert "wait" in complaints(lambda: CALLS["task"].query.parse({"wait": wait}))


def test_limits_and_waits_beyond_the_most_are_capped() -> None:
    tasks, _ = CALLS["tasks"].query.parse({"limit": "5000", "status": "failed"})
    wait_seconds, _ = CALLS["task"].query.parse({"wait": "3600"})

    assert (tasks.limit, tasks.filter.status) == (1_000, TaskStatus.FAILED)
    assert wait_seconds == 60
    assert worker_requests.poll_of({"wait": 3_600}).wait_seconds == 60
    assert worker_requests.poll_of({"wait": 4e8}).wait_seconds == 60


def test_a_read_is_linearizable_unless_it_says_otherwise() -> None:
    plain = queries.READING.parse({})
    stale = queries.READING.parse({"consistency": "stale", "min_index": "7"})

    assert plain == (Consistency.LINEARIZABLE, 0)
    assert stale == (Consistency.STALE, 7)


def test_a_cursor_reads_back() -> None:
    of_tasks, of_workers = (each.PAGING.format_cursor(123_456) for each in (searches, workers))
    assert of_tasks is not None
    assert of_workers is not None

    tasks, _ = CALLS["tasks"].query.parse({"cursor": of_tasks})
    page = workers.PAGING.query.parse({"cursor": of_workers})

    assert tasks.cursor == page.cursor == 123_456


@pytest.mark.parametrize("query", [{"cursor": "t17"}, {"limit": "0"}, {"status": "lost"}])
def test_a_wrong_page_of_workers_is_named(query: dict[str, str]) -> None:
    assert complaints(lambda: workers.PAGING.query.parse(query)).keys() == query.keys()


@pytest.mark.parametrize(
    "members", [{"max_attempts": True}, {"id": "x"}, {"type": None}, {"idempotency_key": ""}]
)
def test_a_similar_valid_submission_does_not_hide_an_error(members: dict[str, object]) -> None:
    valid = TASK | {"max_attempts": 1, "id": ID, "idempotency_key": "k"}
    new_task(valid)

    assert complaints(lambda: new_task(valid | members)).keys() == members.keys()


def test_equal_submissions_follow_the_defaults_and_format_of_their_request() -> None:
    specs = {
        submissions.new_task(TASK, {}, standard, written_in).spec
        for standard in (PLAIN, SubmitDefaults(max_attempts=9))
        for written_in in Format
    }

    assert len(specs) == 4

"""Clients retry an unanswered call only if it is idempotent."""

from __future__ import annotations

import pytest

from quorate.client.repeatable_calls import READS, retry_safety_of
from quorate.gateway.resources.catalogue import CALLS, ROUTES


def test_reads_are_the_routes_that_are_read_with_get() -> None:
    assert {route.name for route in ROUTES if route.method == "GET"} | {
        "read_keys",
        "read_results",
        "task_chunk",
    } == READS


def test_the_client_repeats_the_calls_that_their_routes_declare_safe() -> None:
    declared = {name: route.retry for name, route in CALLS.items()}

    assert {name: retry_safety_of(name) for name in CALLS} == declared


def test_what_would_do_more_or_refuse_itself_is_called_once() -> None:
    once = {route.name for route in ROUTES if not route.retry.allows({})}

    # Without an id, each repetition would create another record or start another operation.
    assert once >= {"submit", "submit_batch", "register", "run_schedule", "purge_queue"}
    assert once >= {"retry_tasks", "cancel_tasks", "delete_tasks", "retry_dead_letters"}
    # A repetition would be refused, or would undo what has happened since.
    assert once >= {"delete_schedule", "delete_limit", "delete_dead_letter", "retry_dead_letter"}
    assert once >= {"retry", "add_member", "remove_member", "change_leader"}


@pytest.mark.parametrize(
    ("name", "body", "expected"),
    [
        ("submit", {"id": "x"}, True),
        ("submit", {"idempotency_key": "x"}, True),
        ("submit", {"type": "x"}, False),
        ("register", {"id": "x"}, True),
        ("retry_tasks", {"id": "x"}, True),
        ("submit_batch", {"tasks": [{"id": "x"}, {"idempotency_key": "y"}]}, True),
        ("submit_batch", {"tasks": [{"id": "x"}, {}]}, False),
        ("submit_batch", {"tasks": "x"}, False),
        ("unheard of", {"id": "x"}, False),
    ],
)
def test_what_is_made_is_made_once_if_it_is_named(
    name: str, body: dict[str, object], *, expected: bool
) -> None:
    assert retry_safety_of(name).allows(body) is expected

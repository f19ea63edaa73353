"""Clients retry an unanswered call only if it is idempotent."""

from __future__ import annotations

import pytest

from quorate.gateway.api.routes import ROUTES
from quorate.gateway.schema.retry_safety import READS, is_call_repeatable


def test_reads_are_the_routes_that_are_read_with_get() -> None:
    assert {route.name for route in ROUTES if route.method == "GET"} == READS


def test_what_would_do_more_or_refuse_itself_is_called_once() -> None:
    once = {route.name for route in ROUTES if not is_call_repeatable(route.name, {})}

    assert once == {
        # Without an id, each repetition would create another one.
        *("submit", "submit_batch", "register"),
        # Each repetition would start another operation.
        *("retry_tasks", "cancel_tasks", "delete_tasks"),
        *("run_schedule", "delete_schedule", "delete_limit"),
        *("retry", "retry_dead_letter", "delete_dead_letter", "retry_dead_letters"),
        *("purge_queue", "add_member", "remove_member", "change_leader"),
    }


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
    assert is_call_repeatable(name, body) is expected

"""The W3C trace context: what a node stores, and what it returns."""

from __future__ import annotations

import pytest

from quorate.gateway.schema import trace_context

PARENT = f"00-{'a' * 32}-{'b' * 16}-01"


@pytest.mark.parametrize(
    ("state", "rules", "kept"),
    [
        ("vendor=1, other=2", 3, "vendor=1, other=2"),
        ("vendor=1", 2, None),  # Nodes of version 0.1 could not split the stored text again.
        ("", 3, None),
        ("no list", 3, None),
        ("vendor=é", 3, None),
        ("vendor=" + "x" * 512, 3, None),
    ],
)
def test_a_valid_state_is_kept_with_its_parent(state: str, rules: int, kept: str | None) -> None:
    stored = trace_context.read({"traceparent": PARENT, "tracestate": state}, rules)

    assert trace_context.parts(stored) == (PARENT, kept)


def test_a_state_without_a_valid_parent_is_ignored() -> None:
    assert trace_context.read({"tracestate": "vendor=1"}, 3) is None

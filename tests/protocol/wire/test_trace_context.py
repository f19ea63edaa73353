"""The W3C trace context: what a node stores, and what it returns."""

from __future__ import annotations

import pytest
from multidict import CIMultiDict

from quorate.protocol.wire import trace_context

PARENT = f"00-{'a' * 32}-{'b' * 16}-01"
WIDE = [f"v{number}={'x' * 97}" for number in range(6)]
NARROW = [f"v{number}=1" for number in range(40)]


@pytest.mark.parametrize(
    ("state", "kept"),
    [
        ("vendor=1, other=2", "vendor=1,other=2"),
        ("vendor=1,\t,\tother= 2 3", "vendor=1,other= 2 3"),
        ("vendor=é,no member,other=2", "other=2"),
        (f"a={'x' * 510}", f"a={'x' * 510}"),
        (f"a={'x' * 507},b=2", "b=2"),  # Long members go first.
        (",".join(WIDE), ",".join(WIDE[:5])),
        (",".join(NARROW), ",".join(NARROW[:32])),
        ("", None),
        ("no list", None),
        ("vendor=é", None),
        ("vendor=" + "x" * 512, None),
    ],
)
def test_a_valid_state_is_kept_with_its_parent(state: str, kept: str | None) -> None:
    stored = trace_context.read({"traceparent": PARENT, "tracestate": state})

    assert trace_context.parts(stored) == (PARENT, kept)


def test_very_many_headers_keep_their_first_members():
    lines = [("TraceState", "a=1"), *100 * [("tracestate", "," * 8_000)]]

    stored = trace_context.read(CIMultiDict([("traceparent", PARENT), *lines]))

    assert trace_context.parts(stored) == (PARENT, "a=1")


def test_a_state_without_a_valid_parent_is_ignored() -> None:
    assert trace_context.read({"tracestate": "vendor=1"}) is None

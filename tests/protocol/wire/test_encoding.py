"""Bodies: which are accepted, which are refused, and that both formats carry the same values."""

from __future__ import annotations

import asyncio
import json
import threading

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.protocol.wire import encoding
from quorate.protocol.wire.encoding import (
    DEPTH_MAX,
    INTEGER_MAX,
    INTEGER_MIN,
    Format,
    Stored,
    Undecodable,
    decode,
    decode_stored,
    encode,
    is_same,
    json_bytes_min,
)
from quorate.protocol.wire.offload import INLINE_BYTES_MAX, run_on_thread

integers = st.integers(INTEGER_MIN, INTEGER_MAX)
floats = st.floats(allow_nan=False, allow_infinity=False)
scalars = st.none() | st.booleans() | integers | floats | st.text() | st.binary()
values = st.recursive(
    scalars,
    # JSON has no bytes, so {"$bytes": …} stands for them. A user's own object of this form would be
    # read as bytes as well.
    lambda inner: (
        st.lists(inner) | st.dictionaries(st.text().filter(lambda key: key != "$bytes"), inner)
    ),
    max_leaves=20,
)


@pytest.mark.slow
@pytest.mark.parametrize("written_in", list(Format))
@given(value=values)
def test_a_value_reads_back_as_it_was_written(written_in: Format, value: object) -> None:
    written = encode(value, written_in)

    assert is_same(decode(written, written_in), value)
    assert is_same(decode_stored(written, written_in), value)


@pytest.mark.slow
@pytest.mark.parametrize("written_in", list(Format))
@given(body=st.binary(max_size=200))
def test_no_bytes_do_more_than_be_refused(written_in: Format, body: bytes) -> None:
    try:
        value = decode(body, written_in)
    except Undecodable:
        return
    assert is_same(decode(encode(value, written_in), written_in), value)


@pytest.mark.parametrize(
    ("body", "complaint"),
    [
        (b"", "not JSON"),
        (b"   ", "not JSON"),
        (b"{", "not JSON"),
        (b"{'a': 1}", "not JSON"),
        (b'{"a": 1,}', "not JSON"),
        (b'{"a": 1} {"b": 2}', "not JSON"),
        (b"[1 2]", "not JSON"),
        (b"01", "not JSON"),
        (b"+1", "not JSON"),
        (b".5", "not JSON"),
        (b'"a\nb"', "not JSON"),
        (b'"\\x41"', "not JSON"),
        (b"\xff\xfe{\x00}\x00", "not UTF-8"),
        (b'"\xed\xa0\x80"', "not UTF-8"),
        (b'"\xc0\xaf"', "not UTF-8"),
        (b"NaN", "NaN is not JSON"),
        (b"[Infinity]", "Infinity is not JSON"),
        (b'{"a": -Infinity}', "-Infinity is not JSON"),
        (b'{"a": 1, "a": 1}', "duplicate member 'a'"),
        (b'{"b": {"a": 1, "\\u0061": 2}}', "duplicate member 'a'"),
        (b'"\\ud800"', "lone surrogate"),
        (b'{"\\udfff": 1}', "lone surrogate"),
        (b'["\\ude00\\ud83d"]', "lone surrogate"),
        (b"18446744073709551616", "does not fit into 64 bits"),
        (b"-9223372036854775809", "does not fit into 64 bits"),
        (b"9" * 1_000_000, "does not fit into 64 bits"),
        (b"1e400", "does not fit into a double"),
        (b"[" * 65 + b"]" * 65, "nested deeper than 64"),
        (b'{"a":' * 65 + b"1" + b"}" * 65, "nested deeper than 64"),
        (b"[" * 1_000_000, "nested deeper than 64"),
        (b'{"a":' * 200_000, "nested deeper than 64"),
    ],
)
def test_what_is_not_strict_json_is_refused(body: bytes, complaint: str) -> None:
    with pytest.raises(Undecodable, match=complaint):
        decode(body, Format.JSON)


@pytest.mark.parametrize(
    ("body", "complaint"),
    [
        (b"", "not msgpack"),
        (b"\xc1", "not msgpack"),
        (b"\x01\x02", "not msgpack"),
        (b"\x92\x01", "not msgpack"),
        (b"\xdd\xff\xff\xff\xff", "not msgpack"),
        (b"\xc6\xff\xff\xff\xff", "not msgpack"),
        (b"\xa1\xff", "not msgpack"),
        (b"\x91" * 65 + b"\x01", "nested deeper than 64"),
        (b"\x91" * 100_000, "not msgpack"),
        (b"\x82\xa1a\x01\xa1a\x02", "duplicate member 'a'"),
        (b"\x81\x01\x02", "keys must be strings"),
        (b"\x81\x91\x01\x02", "keys must be strings"),
        (b"\x81\xc4\x01a\x02", "keys must be strings"),
        (msgpack.packb(float("nan")), "a number is not finite"),
        (msgpack.packb([float("inf")]), "a number is not finite"),
        (msgpack.packb(msgpack.ExtType(5, b"x")), "extension type 5"),
        (msgpack.packb(msgpack.Timestamp(1, 2)), "Timestamp are not supported"),
    ],
)
def test_what_is_not_strict_msgpack_is_refused(body: bytes, complaint: str) -> None:
    with pytest.raises(Undecodable, match=complaint):
        decode(body, Format.MSGPACK)


@pytest.mark.parametrize(
    ("body", "value"),
    [
        (b'"\\u0000"', "\x00"),
        (b'"\\ud83d\\ude00"', "\N{GRINNING FACE}"),
        (b"18446744073709551615", INTEGER_MAX),
        (b"-9223372036854775808", INTEGER_MIN),
        (b"[" * DEPTH_MAX + b"]" * DEPTH_MAX, None),
        (b' \t\r\n{"": null} ', {"": None}),
        # Notepad saves files with these first bytes, and `curl -d @file` sends them.
        (b'\xef\xbb\xbf{"a": 1}', {"a": 1}),
    ],
)
def test_the_limits_themselves_are_within(body: bytes, value: object) -> None:
    decoded = decode(body, Format.JSON)

    assert value is None or decoded == value


def test_bytes_are_base64_in_json() -> None:
    assert json.loads(encode({"a": b"hi"}, Format.JSON)) == {"a": {"$bytes": "aGk="}}
    assert decode(b'{"a": {"$bytes": "aGk="}}', Format.JSON) == {"a": b"hi"}


@pytest.mark.parametrize("text", ["aGk", "aGl=", "a Gk=", "%%%%", "aGk=\\n"])
def test_an_object_that_only_looks_like_bytes_stays_as_it_is(text: str) -> None:
    body = f'{{"$bytes": "{text}"}}'.encode()

    assert decode(body, Format.JSON) == json.loads(body)


def test_a_payload_of_another_content_type_is_bare_bytes() -> None:
    assert decode_stored(b"\x00\x01", "application/octet-stream") == b"\x00\x01"


def test_the_order_of_members_does_not_matter_but_true_is_not_one() -> None:
    assert is_same({"a": 1, "b": 2}, {"b": 2, "a": 1})
    assert not is_same({"a": 1}, {"a": True})
    assert not is_same([1, 2], [2, 1])


@pytest.mark.slow
@pytest.mark.parametrize("stored_in", list(Format))
@pytest.mark.parametrize("written_in", list(Format))
@given(one=values, other=values)
async def test_a_stored_payload_reads_as_what_it_was(
    stored_in: Format, written_in: Format, one: object, other: object
) -> None:
    stored = [Stored(encode(value, stored_in), stored_in) for value in (one, other)]

    body = await encoding.serialize({"a": stored[0], "list": [stored[1], 1]}, written_in)

    assert is_same(decode_stored(body, written_in), {"a": one, "list": [other, 1]})


@pytest.mark.parametrize("stored_in", list(Format))
@pytest.mark.parametrize("written_in", list(Format))
@pytest.mark.parametrize("size", [10, INLINE_BYTES_MAX])
async def test_the_loop_runs_only_while_long_payloads_are_converted_to_another_format(
    stored_in: Format, written_in: Format, size: int
) -> None:
    contents = ["x" * size, b"y"]
    stored = [Stored(encode(content, stored_in), stored_in) for content in contents]
    has_run = threading.Event()
    # Keep the thread busy. Newer Pythons do not yield if its work ends before it is awaited.
    busy = asyncio.create_task(run_on_thread(has_run.wait))
    await asyncio.sleep(0)
    asyncio.get_running_loop().call_soon(has_run.set)

    body = await encoding.serialize(stored, written_in)

    assert decode_stored(body, written_in) == contents
    assert has_run.is_set() == (stored_in is not written_in and size == INLINE_BYTES_MAX)
    await busy


@pytest.mark.slow
@given(value=values, spaces=st.sampled_from([None, 1, "\t"]), is_ascii=st.booleans())
def test_the_size_of_json_is_never_overestimated(
    value: object, spaces: str | int | None, *, is_ascii: bool
) -> None:
    compact = encode(value, Format.JSON)
    written = json.dumps(json.loads(compact), indent=spaces, ensure_ascii=is_ascii)

    assert json_bytes_min(written.encode()) <= len(compact)


@pytest.mark.slow
@given(value=values)
def test_data_is_packed_into_the_same_bytes_as_on_older_nodes(value: object) -> None:
    """The state machine recognizes a repeated submission by its bytes."""
    assert encode(value, Format.MSGPACK) == msgpack.packb(value)


@pytest.mark.parametrize("body", [b'{"a": "cut', b'"a\tb"'])
def test_an_error_in_a_string_says_once_where_it_is(body: bytes) -> None:
    with pytest.raises(Undecodable, match=r"(starting|character) at line 1 column"):
        decode(body, Format.JSON)

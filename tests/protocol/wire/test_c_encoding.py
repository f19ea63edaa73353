"""The fast path gives the same values, stored bytes and errors as the general code."""

import base64
import json
import math
import random
import struct
from datetime import date

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.gateway.schema import bulk
from quorate.gateway.schema.problems import Problem
from quorate.gateway.server.submit_defaults import SubmitDefaults
from quorate.gateway.submitting.submissions import new_task
from quorate.protocol.wire import c_encoding, encoding, pieces
from quorate.protocol.wire.encoding import (
    DEPTH_MAX,
    Format,
    Stored,
    Undecodable,
    decode,
    decode_stored,
    encode,
)
from tests.seeds import SEED
from tests.steps import counting_steps

BODIES = 5_000
NAMES = [*"abcdefg:", "", r"\u0061", r"\u003a", r"\u003A", "$bytes", r"\u0024bytes"]
TEXTS = [
    *NAMES, "aGk=", "aGl=", "é€😀", "\x7f", r"\"", r"\\", r"\/", r"\n", r"\u0000", "u003a", "[{,",
    r"\ud83d\ude00", r"\uffff",
]  # fmt: skip
ODD_JSON = [
    "-0", "-0.0", "0e0", "1E2", "1.10", "1e-4", "0.00009", "1e16", "9999999999999998.0", "5e-324",
    "1e-400", "1e400", "1.7976931348623158e308", "1.7976931348623159e308", "NaN", "-Infinity", "01",
    "1.", "1e", "-", r'"\ud800"', r'"\udc00"', r'"\ud800\u0041"', '"\t"', '{"$bytes":"aGk="}',
    r'{"\u0024bytes":""}', r'{"a":1,"a":"\u003a"}', r'{"a":1,"a":"\u003A"}', "[1,]", "\f1",
    *(str(limit + step) for limit in (-(1 << 63), 1 << 63, 1 << 64) for step in (-1, 0, 1)),
]  # fmt: skip
ODD_MSGPACK = [
    *map(msgpack.packb, (math.nan, math.inf, -math.inf, 1e308, msgpack.Timestamp(1), b"", b"a")),
    b"\xca\x3f\x80\0\0", b"\xca\x7f\xc0\0\0", b"\xcd\0\1", b"\xd9\1a", b"\xc7\0\5", b"\xd4\5x",
    b"\xa1\xff", b"\xa3\xed\xa0\x80", b"\xc1", b"\xde\0\0", b"\x90", b"\1", b"\x81\xc4\1a\1",
]  # fmt: skip


def any_float(rng):
    if rng.random() < 0.1:
        return struct.unpack("d", rng.randbytes(8))[0]
    return round(rng.uniform(-1, 1), rng.randrange(20)) * 10.0 ** rng.randint(-5, 17)


def any_json(rng, levels=3):
    kind, blank = rng.randrange(9 if levels else 5), rng.choice(("", "", "", " ", "\r\n\t"))
    if kind >= 5:
        items = [any_json(rng, levels - 1) for _ in range(rng.randrange(4))]
        members = [f'"{rng.choice(NAMES)}"{blank}:{item}' for item in items]
        return f"[{','.join(items)}]" if kind < 7 else f"{{{','.join(members)}{blank}}}"
    scalars = (
        rng.choice(("null", "true", "false", rng.choice(ODD_JSON))),
        f"{rng.choice(('', '-'))}{rng.getrandbits(rng.randrange(68))}",
        repr(any_float(rng)),
        f"{any_float(rng):.{rng.randrange(30)}{rng.choice('eEf')}}",
        f'"{"".join(rng.choices(TEXTS, k=rng.randrange(3)))}"',
    )
    return blank + scalars[kind]


def any_msgpack(rng, levels=3):
    kind, count = rng.randrange(8 if levels else 4), rng.randrange(4)
    if kind < 4:
        usual = (None, True, rng.getrandbits(64), -7, any_float(rng), rng.choice(TEXTS), b"hi")
        return rng.choice(ODD_MSGPACK) if rng.random() < 0.1 else msgpack.packb(rng.choice(usual))
    items = [any_msgpack(rng, levels - 1) for _ in range(count)]
    if kind < 6:
        return bytes([0x90 + count]) + b"".join(items)
    keys = ODD_MSGPACK if rng.random() < 0.05 else [*map(msgpack.packb, NAMES)]
    return bytes([0x80 + count]) + b"".join(rng.choice(keys) + item for item in items)


def any_body(rng, written_in):
    if written_in is Format.JSON:
        body, wrappers = any_json(rng).encode(), (b"[%b]", b'{"a":%b}')
    else:
        body, wrappers = any_msgpack(rng), (b"\x91%b", b"\x81\xa1a%b")
    for _ in range(rng.choice((0, 0, rng.randrange(13), rng.randint(58, 66)))):
        body = rng.choice(wrappers) % body
    return sometimes_damaged(rng, body)


def sometimes_damaged(rng, body):
    if rng.random() < 0.8 or not body:
        return body
    place = rng.randrange(len(body) + 1)
    added = rng.choice((b"", rng.randbytes(1), bytes([rng.choice(body)]), b"\xef\xbb\xbf"))
    return body[:place] + added + body[place + rng.randrange(2) :]


def generally_decoded(body, written_in, *, around=0):
    read = encoding._from_any_json if written_in is Format.JSON else encoding._from_any_msgpack
    try:
        return read(body, DEPTH_MAX + around)
    except RecursionError:
        raise Undecodable(f"nested deeper than {DEPTH_MAX + min(around, 0)} levels") from None


def released_json(value):
    def tagged(content):
        return {"$bytes": base64.b64encode(content).decode()}

    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), default=tagged).encode()


def outcome(read, *arguments, **options):
    """The error, or the value as text, in which 1, 1.0 and True differ and order matters."""
    try:
        return True, repr(read(*arguments, **options))
    except Undecodable as error:
        return False, str(error)


@pytest.mark.long
@pytest.mark.parametrize("written_in", Format)
def test_a_body_gives_the_same_value_or_error(written_in):
    rng, accepted = random.Random(SEED), 0
    for _ in range(BODIES):
        body, around = any_body(rng, written_in), rng.choice((0, 0, 2, -2, -53, -54, -62))

        found = outcome(decode, body, written_in, around=around)

        assert found == outcome(generally_decoded, body, written_in, around=around), body
        accepted += found[0]
    assert BODIES / 4 < accepted < BODIES * 3 / 4


@pytest.mark.long
@pytest.mark.parametrize("written_in", Format)
def test_a_payload_is_stored_and_read_as_by_the_releases(written_in):
    rng = random.Random(SEED)
    for _ in range(BODIES):
        try:
            value = generally_decoded(any_body(rng, written_in), written_in)
        except Undecodable:
            continue

        stored = encode(value, Format.JSON)

        assert stored == released_json(value)
        assert encode(value, Format.MSGPACK) == msgpack.packb(value)
        assert repr(decode_stored(stored, Format.JSON)) == repr(
            generally_decoded(stored, Format.JSON)
        )


def submitted(read, body, **options):
    try:
        task = new_task(read(body, Format.JSON, **options), {}, SubmitDefaults(), Format.JSON)
    except Problem as problem:
        return problem.body()
    return task._replace(id="")


@pytest.mark.long
def test_a_submission_gives_the_same_payload_and_digests_or_error():
    rng = random.Random(SEED)
    others = (
        b"",
        b', "unique": "waiting"',
        b',"idempotency_key":"k"',
        b',"data":1',
        b',"ttl":1e20',
    )
    for _ in range(BODIES):
        body = b'{"type":"a","data":%b%b}' % (any_body(rng, Format.JSON), rng.choice(others))

        found = outcome(submitted, decode, body, stored="data")

        assert found == outcome(submitted, generally_decoded, body), body


@pytest.mark.long
@given(value=st.floats(allow_nan=False, allow_infinity=False) | st.text())
def test_any_float_or_text_is_stored_as_by_the_releases(value):
    body = decode(json.dumps({"data": value}).encode(), Format.JSON, stored="data")

    assert encode(body["data"], Format.JSON) == encode(value, Format.JSON) == released_json(value)


@pytest.mark.parametrize("value", [math.nan, math.inf, {1}, date.min, bytearray(1), "\ud800"])
def test_what_is_no_value_is_not_encoded(value):
    with pytest.raises((TypeError, ValueError)):
        encode([1.0, value, 2.0], Format.JSON)


@pytest.mark.long
def test_a_batch_gives_the_same_value_or_error_item_by_item(monkeypatch):
    monkeypatch.setattr(pieces, "WHOLE_BYTES_MAX", 0)
    rng = random.Random(SEED)
    forms = [b'{"tasks":[%b]}', b' {\n"tasks" : [ %b ] }\n'] * 4
    forms += (b'{"tasks":[%b],"tasks":[]}', b'{"tasks":[%b],"a":1}', b'{"a":[%b]}', b'{"tasks":%b}')
    lists = [[any_body(rng, Format.JSON) for _ in range(n % 3)] for n in range(BODIES // 2)]
    bodies = [sometimes_damaged(rng, rng.choice(forms) % b",".join(items)) for items in lists]
    bodies += [released_json({"tasks": [None] * (c_encoding.ITEMS_MAX + n)}) for n in (0, 1)]
    for body in bodies:
        found = outcome(bulk.decode_bulk, body, Format.JSON, "tasks")

        assert found == outcome(generally_decoded, body, Format.JSON), body


def test_a_short_batch_that_announces_too_many_values_is_too_large():
    with pytest.raises(Problem, match="more than 1,000,000 values"):
        bulk.decode_bulk(b"\xdd\x00\x20\x00\x00", Format.MSGPACK, "tasks")


def test_floats_that_msgspec_reads_slowly_are_left_to_the_general_code():
    with pytest.raises(c_encoding.Unusual):
        c_encoding.from_json(b"[1.5e308]", DEPTH_MAX)


def nested_data(levels):
    data = [{"url": "https://é", "cents": n, "tags": [n, None]} for n in range(1_000)]
    for _ in range(levels):
        data = {"in": data, "share": 0.25}
    return data


@pytest.mark.parametrize("levels", [0, 20])
@pytest.mark.parametrize("sent_in", Format)
@pytest.mark.parametrize("read_in", Format)
def test_no_python_code_runs_for_each_value_of_usual_data(levels, sent_in, read_in):
    data = nested_data(levels)
    body = json.dumps(data).encode() if sent_in is Format.JSON else msgpack.packb(data)

    with counting_steps() as steps:
        Stored(encode(decode(body, sent_in), sent_in), sent_in).serialize(read_in)

    assert steps.total < 500


@pytest.mark.slow
def test_no_python_code_runs_for_each_value_of_a_large_batch():
    body = json.dumps({"tasks": [{"data": nested_data(0)}] * 25}).encode()
    assert pieces.separators(body) > c_encoding.VALUES_MAX

    with counting_steps() as steps:
        bulk.decode_bulk(body, Format.JSON, "tasks")

    assert steps.total < 25 * 100

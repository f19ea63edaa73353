"""JSON that is converted in pieces has the value that `json` and `msgpack` give it."""

import json
import random

import msgpack
import pytest

from quorate.protocol.wire import repacking
from quorate.protocol.wire.encoding import Undecodable
from quorate.protocol.wire.repacking import packed_json

SCALARS = (None, True, 0, -7, 2**64 - 1, 1.5, 1e-9, "", 'a,"]}\\', "é😀" * 9)


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch):
    monkeypatch.setattr(repacking, "PIECE_BYTES", 16)


def value_of(rng, depth):
    kind, count = rng.randrange(4) if depth else 0, rng.choice((0, 1, 3, 17))
    if kind == 1:
        return [value_of(rng, depth - 1) for _ in range(count)]
    if kind == 2:
        return {f"é{number}": value_of(rng, depth - 1) for number in range(count)}
    return [rng.randrange(999) for _ in range(count)] if kind else rng.choice(SCALARS)


def test_any_value_is_kept():
    rng = random.Random(1)
    for _ in range(100):
        value = value_of(rng, 3)
        text = json.dumps(value, indent=rng.choice((None, 9)), ensure_ascii=rng.random() < 0.5)

        assert msgpack.unpackb(packed_json(text.encode())) == value


@pytest.mark.parametrize(
    ("text", "value"),
    [
        (b'\xef\xbb\xbf{"$bytes": "AAAAAAAAAAAAAAAA"}', bytes(12)),
        (b'{"$bytes": "AAAAAAAAAAAAAAAA", "b": 1}', {"$bytes": "A" * 16, "b": 1}),
        (b"[" + b" " * 40 + b"]", []),
    ],
)
def test_special_forms_are_read_as_in_one_piece(text, value):
    assert msgpack.unpackb(packed_json(text)) == value


@pytest.mark.parametrize(
    "text",
    [
        b"[1, 2, 3, 4, 5, 6, 70000,]",
        b"[1, 2, 3, 4, 5, 6, 7] 8",
        b'["one", "two", 123456789012345678901234567890]',
        b'["one", "two", "three", "\xff"]',
        b'{"one": 1, "two": 2, "\xff": 3}',
        b'{"one": 1, "two": 2, "three": 1e999}',
        b"[" * 65 + b'"a text that is longer than a piece"' + b"]" * 65,
        b"[" * 100_000,
    ],
    ids=range(8),
)
def test_invalid_json_is_refused(text):
    with pytest.raises(Undecodable):
        packed_json(text)

"""Large bodies are decoded and encoded in short calls, with the same results as small ones."""

import json
import random

import msgpack
import pytest

from quorate.gateway.schema import bulk
from quorate.gateway.schema.problems import Problem
from quorate.protocol.wire import c_encoding, pieces
from quorate.protocol.wire.encoding import Format, Undecodable, canonical, decode, encode
from tests.steps import counting_steps, most_lists_in_one_step

LISTS_MAX = 5_000
MANY = {
    "lists": lambda: [["x" * 20]] * 16_000,
    "names": lambda: {f"{number:020}": [] for number in range(16_000)},
}


@pytest.fixture(autouse=True)
def low_limit_in_c(monkeypatch):
    """With a lower limit, the bodies that exceed it can be smaller."""
    monkeypatch.setattr(c_encoding, "VALUES_MAX", pieces.WHOLE_VALUES_MAX)


@pytest.mark.slow
@pytest.mark.parametrize("written_in", Format)
@pytest.mark.parametrize("kind", MANY)
def test_no_step_decodes_many_values(kind, written_in):
    value = {"data": MANY[kind]()}
    body = encode(value, written_in)

    decoded, lists = most_lists_in_one_step(decode, body, written_in)

    assert decoded == value
    assert lists < LISTS_MAX


def test_no_step_counts_many_values():
    body = msgpack.packb(dict.fromkeys(MANY["names"](), 0))

    _, lists = most_lists_in_one_step(bulk.refuse_too_many_packed, body)

    assert lists < LISTS_MAX


@pytest.mark.slow
@pytest.mark.parametrize("write", [canonical, lambda value: encode(value, Format.JSON)])
def test_no_step_encodes_many_values(write):
    value = [0.5] * 30_000

    with counting_steps() as steps:
        text = write(value)

    assert json.loads(text) == value
    assert steps.total > len(value)


def any_value(rng, levels=4):
    kind = rng.randrange(4) if levels else 0
    if kind == 1:
        return [any_value(rng, levels - 1) for _ in range(rng.choice((0, 1, 3, 17)) % (levels * 6))]
    if kind == 2:
        return {f"k{n}": any_value(rng, levels - 1) for n in range(rng.randrange(4), 0, -1)}
    return rng.choice((None, True, 7, -(1 << 40), 1e-7, 1 / 3, '\u00e9"],\0', "x" * 40, b"\x91"))


def outcome(body, written_in):
    try:
        value = decode(body, written_in)
    except Undecodable as error:
        return str(error) if written_in is Format.JSON else "refused"
    return repr(value), encode(value, written_in), canonical(value)


def use_tiny_pieces(monkeypatch):
    monkeypatch.setattr(c_encoding, "VALUES_MAX", -1)
    monkeypatch.setattr(pieces, "WHOLE_BYTES_MAX", 0)
    monkeypatch.setattr(pieces, "WHOLE_VALUES_MAX", -1)
    monkeypatch.setattr(pieces, "PIECE_BYTES_MAX", 24)


@pytest.mark.slow
@pytest.mark.parametrize("written_in", Format)
def test_pieces_give_the_same_values_and_errors_as_one_call(written_in, monkeypatch):
    rng, bodies = random.Random(1), []
    for _ in range(150):
        body = encode([any_value(rng), any_value(rng)], written_in)
        place = rng.randrange(len(body))
        damaged = body[:place] + bytes([rng.choice(body)]) + body[place + 1 :]
        bodies += (body, body[:place], damaged, body + b"1", body.replace(b"k2", b"k1"))
    for levels in (58, 63, 64, 65, 66):
        for value in (1, "x" * 40, [[[[[[1]]]]]]):
            for _ in range(levels):
                value = [value]  # noqa: PLW2901
            bodies.append(encode(value, written_in))
    if written_in is Format.JSON:  # Blanks make the body large, and the first level too long.
        bodies = [body[:1] + b" " * 70_000 + body[1:] for body in bodies[::3]]
    expected = [outcome(body, written_in) for body in bodies]

    use_tiny_pieces(monkeypatch)

    assert [outcome(body, written_in) for body in bodies] == expected


def test_values_are_counted_exactly_across_pieces(monkeypatch):
    body = msgpack.packb({"a": [[1, 2]] * 20, "b": {str(n): "x" * 30 for n in range(5)}})
    count = (1 + 2) + (1 + 20) + 20 * (1 + 2) + (1 + 5)
    use_tiny_pieces(monkeypatch)

    monkeypatch.setattr(bulk, "VALUES_MAX", count)
    bulk.refuse_too_many_packed(body)
    monkeypatch.setattr(bulk, "VALUES_MAX", count - 1)
    with pytest.raises(Problem, match="more than 89 values"):
        bulk.refuse_too_many_packed(body)

"""Copiers agree with the decoder, wherever their windows end."""

import json
import random

import pytest

from quorate.protocol.wire import copiers
from quorate.protocol.wire.copiers import Diversion, JsonCopier, MsgpackCopier, MsgpackToJson
from quorate.protocol.wire.encoding import Format, Undecodable, decode, encode

JSON, MSGPACK = Format
SEEDS = 150


@pytest.fixture(autouse=True, params=[27, 96])
def _small_window(request, monkeypatch):
    monkeypatch.setattr(copiers, "WINDOW_BYTES", request.param)


def value_of(rng, depth=3):
    text = "".join(rng.choices('ab ,:"\\\n[]{}é€😀', k=rng.choice((0, 3, 50))))
    if not depth or rng.random() < 0.2:
        return rng.choice((None, True, -5, 1 << 63, 1.5e-9, text, text, text.encode()))
    items = [value_of(rng, depth - 1) for _ in range(rng.randrange(5))]
    return rng.choice((items, {f"{n}{n}{text}": each for n, each in enumerate(items)}))


async def copied(copier, content, diversion=None):
    parts, written = (content[at : at + 50] for at in range(0, len(content), 50)), []

    async def read():
        return next(parts, b"")

    async def write(piece=b""):
        written.append(piece)

    try:
        await copier(read, write, write, diversion).copy()
    except Undecodable:
        return None
    return b"".join(written)


def converted(content, written_in):
    try:
        return encode(decode(content, written_in), JSON)
    except Undecodable:
        return None


@pytest.mark.slow
@pytest.mark.parametrize("copier", [JsonCopier, MsgpackToJson])
async def test_valid_and_damaged_values_give_what_the_decoder_gives(copier):
    for rng in map(random.Random, range(SEEDS)):
        content = encode(value_of(rng), copier.format)
        if copier is JsonCopier and rng.random() < 0.5:
            content = json.dumps(json.loads(content), indent=1).encode()
        at, sign = rng.randrange(len(content)), bytes([rng.choice(b',"\\]}x\xc1\xd4\x91\xe2')])
        for each in (content, content[:at], content[:at] + sign + content[at + 1 :], content * 2):
            assert await copied(copier, each) == converted(each, copier.format), each


@pytest.mark.parametrize("copier", [JsonCopier, MsgpackCopier])
@pytest.mark.parametrize("levels", [64, 65])
async def test_nesting_has_the_usual_limit(copier, levels):
    content = encode(json.loads("[" * levels + "1" + ",1]" * levels), copier.format)

    assert await copied(copier, content) == (content if levels == 64 else None)


@pytest.mark.parametrize("copier", [JsonCopier, MsgpackCopier])
async def test_only_the_outermost_member_is_diverted(copier):
    body, taken = {"database": {"data": "x" * 99}, "data": ["y" * 99, 1], "last": 2}, []

    async def take(piece=b""):
        taken.append(piece)
        return encode(None, copier.format)

    rest = await copied(copier, encode(body, copier.format), Diversion("data", take, take))

    assert decode(rest, copier.format) == body | {"data": None}
    assert decode(b"".join(taken), copier.format) == body["data"]

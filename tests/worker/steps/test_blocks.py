"""Each supported Python tells from its bytecode which block a frame stands in."""

from __future__ import annotations

import asyncio
import contextlib

import pytest

from quorate.worker.steps.interpreter import blocks

seen = []


def at(expected):
    """Note the kind of block that the caller is in, beside the one that it expects."""
    frames = blocks.of_caller()
    found = {"cleanup"} if blocks.cleaning(frames) else set()
    found |= {"except"} if blocks.handling(frames) else set()
    seen.append((frames[1].f_lineno, found, set(expected.split())))
    return True


async def later(expected):
    await asyncio.sleep(0)
    return at(expected)


@contextlib.asynccontextmanager
async def managed(outer=""):
    at(outer)
    yield
    await later("cleanup")


async def numbers():
    yield at("")


async def plain_blocks():
    try:
        await later("")
    except KeyError:
        await later("except")
    else:
        await later("")
    finally:
        await later(
            "cleanup",
        )
        for _ in range(2):
            [at("cleanup") for _ in range(2)]
    count = 0
    while at("") and count < 2:
        count += 1


async def with_errors():
    try:
        try:
            divmod(1, 0)
        finally:
            await later("cleanup except")
    except ZeroDivisionError:
        await later("except")
        try:
            await later("except")
        finally:
            at("cleanup except")
    await later("")
    try:
        divmod(1, 0)
    except* ZeroDivisionError:
        await later("except")


async def with_managers():
    async with managed(), managed():
        await later("")
    with contextlib.suppress(ZeroDivisionError), contextlib.nullcontext(at("")):
        divmod(1, 0)
    async for _ in numbers():
        await later("")
    try:
        return await later("")
    finally:
        async with managed("cleanup"):
            try:
                await later("cleanup")
            except KeyError:
                at("cleanup except")


@pytest.mark.parametrize("program", [plain_blocks, with_errors, with_managers])
async def test_each_call_is_found_in_its_block(program):
    seen.clear()

    try:
        pass
    finally:  # The blocks of other asyncio tasks do not count.
        await asyncio.create_task(program())

    assert len(seen) > 4
    assert [each for each in seen if each[1] != each[2]] == []

"""Look-ups of host names. The test decides when the resolver answers."""

from __future__ import annotations

import asyncio
import gc
import socket

import pytest

from quorate.cluster.transport.lookups import Lookups

FOUND = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("10.0.0.2", 0))]


class Resolver:
    """A fake resolver, which answers once `answer` is done."""

    def __init__(self, monkeypatch):
        self.asked = []
        self.askers = asyncio.Queue()  # The task of each look-up.
        self.answer = asyncio.get_running_loop().create_future()
        monkeypatch.setattr(asyncio.get_running_loop(), "getaddrinfo", self.look_up)

    async def look_up(self, host, _port, **_options):
        self.asked.append(host)
        self.askers.put_nowait(asyncio.current_task())
        return await self.answer


async def give_up_on(lookups, host):
    """Start to find *host*, and cancel that while it waits for the resolver."""
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0):  # `wait_for` would cancel the call before it starts.
            await lookups.find(host)


async def test_a_name_is_looked_up_once_at_a_time(monkeypatch):
    resolver = Resolver(monkeypatch)
    lookups = Lookups()

    for _ in range(3):
        await give_up_on(lookups, "node2")
    resolver.answer.set_result(FOUND)

    assert await lookups.find("node2") == ["10.0.0.2"]
    assert resolver.asked == ["node2"]


async def test_a_name_is_looked_up_again_after_a_failure(monkeypatch):
    resolver = Resolver(monkeypatch)
    lookups = Lookups()
    resolver.answer.set_exception(socket.gaierror(-2, "Name or service not known"))

    for _ in range(2):
        with pytest.raises(socket.gaierror):
            await lookups.find("node2")

    assert resolver.asked == ["node2", "node2"]


async def test_a_name_that_nobody_waits_for_any_more_fails_silently(monkeypatch, caplog):
    resolver = Resolver(monkeypatch)
    await give_up_on(Lookups(), "node2")

    resolver.answer.set_exception(socket.gaierror(-2, "Name or service not known"))
    await asyncio.wait([await resolver.askers.get()])  # This does not retrieve the exception.
    # asyncio logs an exception that was never retrieved when it frees the task.
    gc.collect()

    assert not caplog.records


@pytest.mark.parametrize("address", ["127.0.0.1", "::1"])
async def test_an_address_is_returned_as_it_is(address):
    assert await Lookups().find(address) == [address]

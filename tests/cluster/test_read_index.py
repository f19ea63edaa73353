"""Waiting until a node has applied an index."""

from __future__ import annotations

import asyncio

import pytest

from quorate.base.errors import NotCaughtUp, Overloaded
from quorate.cluster.replication import read_index
from quorate.cluster.replication.read_index import AppliedWaiters


class Node:
    """The applied index of a node, and the callers that wait for it."""

    def __init__(self) -> None:
        self.applied_index = 0
        self.observers = set()
        self.waiters = AppliedWaiters(lambda: self.applied_index, self.observers.add)

    def apply(self, index: int) -> None:
        self.applied_index = index
        observers = list(self.observers)
        self.observers.clear()
        for observer in observers:
            observer()


@pytest.fixture
async def node() -> Node:
    return Node()


def soon() -> float:
    return asyncio.get_running_loop().time() + 0.01


async def test_whoever_waits_goes_on_when_the_index_is_applied(node: Node) -> None:
    order: list[int] = []

    async def wait(index: int) -> None:
        await node.waiters.wait(index, float("inf"))
        order.append(index)

    waiting = [asyncio.ensure_future(wait(index)) for index in (3, 1, 2)]
    await asyncio.sleep(0)  # Let the callers start to wait.
    node.apply(2)
    await asyncio.gather(*waiting[1:])
    assert order == [1, 2]

    node.apply(3)
    await waiting[0]


async def test_an_index_that_is_applied_is_not_waited_for(node: Node) -> None:
    node.apply(5)

    await node.waiters.wait(5, 0.0)


async def test_whoever_waits_for_too_long_is_told_how_far_this_node_is(node: Node) -> None:
    node.apply(7)

    with pytest.raises(NotCaughtUp, match="up to 7, not up to 8"):
        await node.waiters.wait(8, soon())


async def test_those_who_gave_up_are_not_kept(node: Node) -> None:
    for _ in range(10):
        await asyncio.gather(
            *(node.waiters.wait(1 << 60, soon()) for _ in range(10)), return_exceptions=True
        )

    assert node.waiters._waiting == []
    assert node.waiters._cancelled == 0


async def test_those_who_gave_up_are_passed_over(node: Node) -> None:
    waiting = [asyncio.ensure_future(node.waiters.wait(1, float("inf"))) for _ in range(3)]
    await asyncio.sleep(0)  # Let the callers start to wait.
    waiting[0].cancel()
    node.apply(1)

    assert await asyncio.gather(*waiting[1:]) == [None, None]
    with pytest.raises(asyncio.CancelledError):
        await waiting[0]
    assert (node.waiters._waiting, node.waiters._cancelled) == ([], 0)


async def test_only_so_many_may_wait(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(read_index, "WAITING_MAX", 2)
    waiting = [asyncio.ensure_future(node.waiters.wait(1, float("inf"))) for _ in range(2)]
    await asyncio.sleep(0)  # Let the callers start to wait.

    with pytest.raises(Overloaded, match="2 reads"):
        await node.waiters.wait(1, float("inf"))

    for each in waiting:
        each.cancel()

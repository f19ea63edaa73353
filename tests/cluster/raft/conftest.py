"""Raft groups without the state machine: the driver, engine, log and connections are real."""

from __future__ import annotations

import asyncio
import random
import secrets
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.raft.disk_records import load, save
from quorate.cluster.raft.driver import Driver
from quorate.cluster.raft.identity import claim
from quorate.cluster.raft.interfaces import Start, Timing
from quorate.cluster.raft.log import Log
from quorate.cluster.raft.membership import unformed
from quorate.cluster.raft.storage import Directory
from quorate.cluster.transport.auth import Security
from quorate.cluster.transport.wire import WIRE_VERSION, Channel, Handshake
from tests.cluster.raft.stands import MakeStand, Stand
from tests.ports import next_port
from tests.stalls import stalls_hidden
from tests.waiting import TIMEOUT_SECONDS


class Member:
    """One node. Its state is the list of applied entries."""

    def __init__(
        self, node_id: str, addresses: dict[str, str], data: Path, security: Security
    ) -> None:
        self.node_id = node_id
        self.applied: list[tuple[int, int, bytes]] = []
        self.failure: BaseException | None = None
        self.heard: list[Any] = []
        self.moved = asyncio.Event()
        self.storage = Directory(data / node_id)
        identity = claim(self.storage, node_id=node_id, incarnation=secrets.token_hex(8))
        self.thread = ThreadPoolExecutor(1)
        log = Log.recover(self.storage)
        self.driver = Driver(
            handshake=Handshake(WIRE_VERSION, "", *identity, data.name, "", NEWEST_VERSION),
            memory=load(self.storage, identity, start=secrets.token_hex(8)),
            save_memory=partial(save, self.storage),
            addresses=addresses,
            start=Start(configuration=unformed(addresses)),
            bind=addresses[node_id],
            log=log,
            log_thread=self.thread,
            hooks=self,
            timing=Timing(election_min=0.4, election_max=0.8, heartbeat=0.05, leader_fallback=0.8),
            security=security,
            random=random.random,
            nonce=lambda: secrets.token_hex(8),
            wall_ms=lambda: time.time_ns() // 1_000_000,
        )

    @property
    def engine(self) -> Any:
        return self.driver.engine

    def apply(self, index: int, term: int, command: bytes | None) -> None:
        if command is not None:
            self.applied.append((index, term, command))

    def timer_fired(self) -> None:
        pass

    def engine_moved(self) -> None:
        self.moved.set()

    def peer_message(self, peer: str, channel: Channel, content: Any) -> None:
        self.heard.append((peer, channel, content))

    def needs_snapshot(self, peer: str) -> None:
        raise AssertionError(f"nothing is compacted here, so {peer} lacks nothing")

    def peer_reached(self) -> None:
        pass

    def peer_disconnected(self, peer: str) -> None:
        self.heard.append((peer, None, None))

    def failed(self, error: BaseException) -> None:
        self.failure = error
        self.moved.set()

    def append(self, command: bytes) -> tuple[int, int]:
        position: tuple[int, int] = self.engine.append(command)
        self.driver.wake()
        return position

    async def until(self, holds: Callable[[], Any], seconds: float = TIMEOUT_SECONDS) -> None:
        """Wait until *holds()* is true after a turn of the event loop."""
        async with asyncio.timeout(seconds):
            while not holds():
                self.moved.clear()
                await self.moved.wait()

    async def turn(self) -> None:
        """Wait until the driver has finished the current or next iteration of its loop."""
        self.moved.clear()
        await self.moved.wait()

    async def stop(self) -> None:
        await self.driver.stop()
        self.thread.shutdown()
        self.storage.close()


class Group:
    """The members of one group. Each can be stopped and started again."""

    def __init__(self, size: int, data: Path) -> None:
        self.security: dict[str, Security] = {}
        self.addresses = {f"node{n}": f"127.0.0.1:{next_port()}" for n in range(1, size + 1)}
        self.data = data
        self.members: dict[str, Member] = {}

    async def start(self, node_id: str) -> Member:
        member = self.members[node_id] = Member(
            node_id, self.addresses, self.data, self.security.get(node_id, Security())
        )
        await member.driver.start()
        return member

    async def stop(self, node_id: str) -> None:
        await self.members.pop(node_id).stop()

    async def leader(self) -> Member:
        """Wait until a member leads and serves, and return it."""
        async with asyncio.timeout(10):
            while True:
                for member in self.members.values():
                    if member.engine.is_serving:
                        return member
                await asyncio.wait(
                    [asyncio.ensure_future(m.moved.wait()) for m in self.members.values()],
                    return_when=asyncio.FIRST_COMPLETED,
                )
                for member in self.members.values():
                    member.moved.clear()

    def followers(self, leader: Member) -> list[Member]:
        return [member for member in self.members.values() if member is not leader]


@pytest.fixture
def make_stand(tmp_path: Path) -> MakeStand:
    return lambda node_id: Stand(node_id, tmp_path / node_id)


@pytest.fixture
async def group(tmp_path: Path) -> AsyncIterator[Callable[..., Any]]:
    made: list[Group] = []

    async def make(size: int, security: dict[str, Security] | None = None) -> Group:
        group = Group(size, tmp_path)
        group.security = security or {}
        made.append(group)
        for node_id in group.addresses:
            await group.start(node_id)
        return group

    with stalls_hidden():
        yield make
        for group in made:
            for node_id in list(group.members):
                await group.stop(node_id)

"""Membership changes and leadership transfer, one change at a time.

Any node accepts a request; the leader executes it. A new member catches up before it gets a vote,
so that it cannot delay commits (Ongaro's dissertation, §4.2.1). A leader that is to be removed
transfers leadership first (§4.2.2).
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import Any

from quorate.base.errors import (
    ChangeRefused,
    MemberUnknown,
    NoQuorum,
    OutcomeUnknown,
    QuorateError,
    WireError,
)
from quorate.cluster.raft.driver import Driver
from quorate.cluster.raft.membership import Configuration, Member
from quorate.cluster.replication.newcomer import Newcomer
from quorate.cluster.replication.upgrade import Upgrade
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.transport.mesh import split_address

# How long a request waits for a new node, and how long the node may then wait for another request.
CATCH_UP_SECONDS = 60.0
HAND_OVER_SECONDS = 2.0

# The error codes that the leader sends to other nodes, and the exception for each code.
_KINDS: Mapping[str, type[QuorateError]] = {
    "unknown_outcome": OutcomeUnknown,
    "unknown_member": MemberUnknown,
    "refused": ChangeRefused,
}


class MembershipChanges:
    """Executes changes if this node leads. Otherwise it forwards them to the leader."""

    def __init__(self, driver: Driver, *, machine: StateMachine, upgrade: Upgrade) -> None:
        self._driver = driver
        self._machine = machine
        self._upgrade = upgrade
        self._engine = driver.engine
        self._loop = asyncio.get_running_loop()
        self._recheck = asyncio.Event()  # Makes `_until` check its condition again.
        self._is_busy = False
        self.newcomer = Newcomer(driver)
        self._requests = 0
        # Requests that the leader has not answered yet: request number -> (leader's id, future).
        self._pending: dict[int, tuple[str, asyncio.Future[None]]] = {}
        self._tasks: dict[asyncio.Task[None], None] = {}

    async def ask(self, action: str, *arguments: str | None, timeout_seconds: float) -> None:
        """Ask the leader for a change.

        *action* is one of the following, with its *arguments* in parentheses: "add" (id, address),
        "remove" (id), "lead" (id or None) or "upgrade".

        Raises:
            ChangeRefused: the change was rejected. The message says why.
            MemberUnknown: no member has this id.
            NoQuorum: no leader could be reached.
            OutcomeUnknown: the change may have happened.
        """
        is_sent = False
        try:
            async with asyncio.timeout(timeout_seconds):
                await self._until(lambda: self._engine.is_serving or self._leader() is not None)
                is_sent = True
                if self._engine.is_serving:
                    await self._execute(action, list(arguments))
                else:
                    await self._forward(action, arguments)
        except TimeoutError:
            if not is_sent:
                raise NoQuorum("no leader could be reached in time") from None
            raise OutcomeUnknown(
                f"the leader did not confirm the requested change ({action}) in time"
            ) from None

    async def hand_over(self, to: str | None) -> None:
        """As the leader, transfer leadership to *to*, or to the member with the most complete log.

        Raises:
            ChangeRefused: no suitable member is connected, or it did not take over in time.
        """
        if not self._engine.hand_over(to):
            raise ChangeRefused(
                f"{to} cannot become the leader now" if to else "no other member can become leader"
            )
        self._driver.wake()
        engine, target = self._engine, self._engine.transfer_target
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(HAND_OVER_SECONDS):
                # If the whole cluster is being stopped, that member may be gone already.
                await self._until(
                    lambda: not (engine.is_leader and target in engine.connected_voters())
                )
        if engine.is_leader:
            raise ChangeRefused(f"{to or 'the chosen member'} did not take over in time")

    def start_transfer(self, to: Sequence[str]) -> None:
        """As the leader, start a leadership transfer to the first member in *to* that can lead."""
        self._run(self._transfer_to_first(to))

    def continue_without(self, node_id: str) -> None:
        """See `Replica.continue_without`. Unlike the other changes, this needs no leader."""
        disks, members = self._driver.disks, self._engine.configuration.members
        awaited = {peer for member in members for peer in disks.waits_for(member.id)}
        if self._engine.configuration.member(node_id) is None and node_id not in awaited:
            raise MemberUnknown(f"{node_id} is not a member")
        if node_id == self._engine.node_id or node_id in self._driver.mesh.connections:
            raise ChangeRefused(f"{node_id} is running, so its tasks need not be given up")
        disks.continue_without(node_id)

    def message(self, peer: str, content: list[Any]) -> None:
        """Process a request or a reply from *peer*. Raises `WireError` if it is invalid."""
        match content:
            case ["steer", int(request), str(action), list(arguments)]:
                self._run(self._serve(peer, request, action, arguments))
            case ["steered", int(request), "done", str()]:
                if (future := self._pending_future(request)) is not None:
                    future.set_result(None)
            case ["steered", int(request), str(kind), str(problem)] if kind in _KINDS:
                if (future := self._pending_future(request)) is not None:
                    future.set_exception(_KINDS[kind](problem))
            case _:
                raise WireError(f"invalid membership request: {content!r:.80}")

    def peer_disconnected(self, peer: str) -> None:
        """Fail the pending requests to *peer*, because their replies can no longer arrive."""
        for leader, future in self._pending.values():
            if leader == peer and not future.done():
                lost = f"the connection to the leader {peer} broke before it answered"
                future.set_exception(OutcomeUnknown(lost))

    async def stop(self) -> None:
        """Cancel all changes in progress."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self.newcomer.dismiss()

    # These methods run on the leader.

    async def _execute(self, action: str, arguments: list[Any]) -> None:
        match action, arguments:
            case "add", [str(node_id), str(address)]:
                await self._exclusively(self._add(node_id, address))
            case "remove", [str(node_id)]:
                await self._remove(node_id)
            case "lead", [(str() | None) as node_id]:
                await self._lead(node_id)
            case "upgrade", []:
                await self._switch_rules()
            case _:
                raise WireError(f"unknown request {action!r:.40} with {len(arguments)} arguments")

    async def _add(self, node_id: str, address: str) -> None:
        engine = self._engine
        await self._until_committed()
        for member in engine.configuration.members:
            if (member.id, member.raft) == (node_id, address):
                return  # The node is already a member, so this request is a retry.
            if node_id == member.id:
                raise ChangeRefused(f"{node_id} is already a member, at {member.raft}")
            if address == member.raft:
                raise ChangeRefused(f"{address} is already the address of {member.id}")
        _check_address(address)
        self.newcomer.admit(node_id, address)
        try:
            await self._until_caught_up(node_id, address)
        except (ChangeRefused, asyncio.CancelledError):
            # Let it go on copying for a while, because the request may be repeated.
            self.newcomer.dismiss_after(CATCH_UP_SECONDS if engine.is_leader else 0)
            raise
        self.newcomer.dismiss()
        member = Member(node_id, address, incarnation=engine.incarnation_of(node_id) or "")
        await self._change(lambda current: current.with_member(member))

    async def _until_caught_up(self, node_id: str, address: str) -> None:
        """Wait for the new node, or until this node no longer leads.

        Raises:
            ChangeRefused: the new node was removed, has made no progress, or needs another request.
        """
        engine, newcomer = self._engine, self.newcomer
        before = newcomer.progress()
        try:
            async with asyncio.timeout(CATCH_UP_SECONDS):
                await self._until(
                    lambda: (
                        newcomer.id is None
                        or not engine.is_serving
                        or engine.has_caught_up(node_id)
                    )
                )
        except TimeoutError:
            if newcomer.has_progressed_since(before):
                raise ChangeRefused(
                    f"{node_id} is still copying the cluster's data. Repeat this request within "
                    f"{CATCH_UP_SECONDS:.0f} s, and it goes on without a break"
                ) from None
            newcomer.dismiss()
            raise ChangeRefused(
                f"{node_id} at {address} has received nothing for {CATCH_UP_SECONDS:.0f} s. "
                "Is it running, with this cluster's members in --cluster?"
            ) from None
        if newcomer.id is None:
            raise ChangeRefused(f"{node_id} was removed before it caught up")

    async def _remove(self, node_id: str) -> None:
        engine = self._engine
        await self._until_committed()
        if node_id == self.newcomer.id and engine.configuration.member(node_id) is None:
            self.newcomer.dismiss()
            self._recheck.set()  # Ends the request that waits for the new node.
            return
        if engine.configuration.member(node_id) is None:
            raise MemberUnknown(f"{node_id} is not a member")
        if len(engine.configuration.members) == 1:
            raise ChangeRefused(f"{node_id} is the only member")
        if node_id == engine.node_id:
            await self.hand_over(None)
            await self._until(lambda: self._leader() is not None)
            await self._forward("remove", (node_id,))
            return
        await self._exclusively(self._change(lambda current: current.without(node_id)))

    async def _lead(self, node_id: str | None) -> None:
        engine = self._engine
        if node_id == engine.node_id:
            return
        if node_id is not None and engine.configuration.member(node_id) is None:
            raise MemberUnknown(f"{node_id} is not a member")
        await self.hand_over(node_id)

    async def _transfer_to_first(self, to: Sequence[str]) -> None:
        for node_id in to:
            with contextlib.suppress(ChangeRefused):
                await self.hand_over(node_id)
                return

    async def _switch_rules(self) -> None:
        """Switch to the newest state machine version, which all members must support."""
        version = self._upgrade.ask()
        await self._until(lambda: self._machine.version >= version or not self._engine.is_serving)
        if self._machine.version < version:
            raise OutcomeUnknown("the leader changed before the cluster was upgraded")

    async def _exclusively(self, change: Coroutine[Any, Any, None]) -> None:
        """Run *change*, or refuse it if another one is in progress (see D3 in `raft.md`)."""
        if self._is_busy:
            change.close()  # Avoids the warning about a coroutine that was never awaited.
            raise ChangeRefused("another membership change is in progress; wait until it is done")
        self._is_busy = True
        try:
            await change
        finally:
            self._is_busy = False

    async def _until_committed(self) -> None:
        """Wait until the current configuration is committed and so can no longer be undone.

        Raises:
            ChangeRefused: this node is no longer the leader.
        """
        engine = self._engine
        await self._until(lambda: not engine.is_changing or not engine.is_serving)
        if not engine.is_serving:
            raise ChangeRefused("this node is no longer the leader; try again")

    async def _change(self, modify: Callable[[Configuration], Configuration]) -> None:
        engine = self._engine
        await self._until_committed()
        index, term = engine.change(modify(engine.configuration))
        self._driver.wake()
        await self._until(lambda: engine.certain_index >= index or engine.term != term)
        if engine.log.term_at(index) != term or engine.certain_index < index:
            raise OutcomeUnknown("the leader changed before the change was committed")

    # These methods exchange requests and replies between nodes.

    def _pending_future(self, request: int) -> asyncio.Future[None] | None:
        _, future = self._pending.get(request, (None, None))
        return None if future is None or future.done() else future

    def _leader(self) -> str | None:
        """The leader's id; None if this node leads or is not connected to the leader."""
        leader = self._engine.leader
        return leader if leader in self._driver.mesh.connections else None

    async def _forward(self, action: str, arguments: tuple[str | None, ...]) -> None:
        leader = self._leader()
        if leader is None:
            raise NoQuorum("no leader can be reached")
        if action == "upgrade":
            # A leader of the last release would take its own rules for the newest.
            self._upgrade.check_program(leader)
        self._requests += 1
        request = self._requests
        future: asyncio.Future[None] = self._loop.create_future()
        self._pending[request] = (leader, future)
        self._driver.tell(leader, ["steer", request, action, list(arguments)])
        try:
            await future
        finally:
            del self._pending[request]

    async def _serve(self, peer: str, request: int, action: str, arguments: list[Any]) -> None:
        problem: QuorateError | None = None
        engine = self._engine
        try:
            await self._until(lambda: engine.is_serving or not engine.is_leader)
            if not engine.is_serving:
                raise ChangeRefused("the request reached a node that is not the leader; try again")
            await self._execute(action, arguments)
        except QuorateError as error:
            problem = error
        outcome = ["done", ""] if problem is None else [_kind_of(problem), str(problem)]
        self._driver.tell(peer, ["steered", request, *outcome])

    async def _until(self, condition: Callable[[], object]) -> None:
        while not condition():
            self._recheck.clear()
            self._driver.after_tick(self._recheck.set)
            await self._recheck.wait()

    def _run(self, work: Coroutine[Any, Any, None]) -> None:
        task = self._loop.create_task(work)
        self._tasks[task] = None
        task.add_done_callback(lambda ended: self._tasks.pop(ended, None))


def _check_address(address: str) -> None:
    """Reject an invalid *address* at once, instead of after the one-minute catch-up timeout.

    Raises:
        ChangeRefused: the address is invalid.
    """
    try:
        host, port = split_address(address)
    except ValueError:
        host, port = "", 0
    if not host or not 0 < port < 65_536:
        raise ChangeRefused(f"{address!r:.100} is not a valid host:port")


def _kind_of(error: QuorateError) -> str:
    return next((kind for kind, type_ in _KINDS.items() if isinstance(error, type_)), "refused")

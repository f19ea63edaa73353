"""Fault injection: context managers that inject a fault on entry and undo it on exit.

Builds on `cluster.py`. Each fault has a counter of its effect, such as dropped packets. If a fault
had no effect, the run is inconclusive. Restarts and restores from a backup are here too.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from quorate.base.errors import QuorateError
from quorate.chaos.checkers.evidence import ENDED, EVERYONE, REPLACED, STOPPED, Fault
from quorate.chaos.lab import rescue
from quorate.chaos.lab.cluster import TestCluster
from quorate.chaos.lab.recording_client import RecordingClient
from quorate.chaos.lab.tcp_proxy import Direction, Relay
from quorate.chaos.targets.target import Kind, NetworkLink, Unsupported


class NotInjected(QuorateError):
    """A fault could not be injected, and nothing has changed. The message says why."""


class FaultInjector(TestCluster):
    """A test cluster into which faults can be injected."""

    @asynccontextmanager
    async def cut(
        self, name: str, target: str, links: Iterable[NetworkLink]
    ) -> AsyncIterator[None]:
        """Cut these network links while the context is open."""
        async with self.impaired(name, target, self.target.cut(links)):
            yield

    @asynccontextmanager
    async def broken_off(
        self, name: str, target: str, links: Iterable[NetworkLink]
    ) -> AsyncIterator[None]:
        """Reset connections on these links and refuse new ones. Nodes notice this at once."""
        async with self.impaired(name, target, self.target.reset(links)):
            yield

    @asynccontextmanager
    async def slowed(
        self, name: str, target: str, links: Iterable[NetworkLink], *, delay_seconds: float
    ) -> AsyncIterator[None]:
        """Delay everything that is sent over these links."""
        slowing = self.target.slow(links, delay_seconds)
        async with self.impaired(name, target, slowing):
            yield

    @asynccontextmanager
    async def impaired(
        self, name: str, target: str, impairing: Coroutine[Any, Any, None]
    ) -> AsyncIterator[None]:
        """Await *impairing*, which injects a network fault. Repair all links on exit.

        Because the repair affects all links, only one such context can be open at a time.
        """

        async with self._fault(
            name, target, impairing, self.target.held_back, self.target.mend, counter="held back"
        ):
            yield

    @asynccontextmanager
    async def unplugged(self, node: str, *, changed_address: bool = False) -> AsyncIterator[None]:
        """Disconnect *node* from the other nodes while the context is open.

        If *changed_address* is true, the node is reconnected with a new address.
        """

        async def count_effect() -> int:
            return int(self.target.is_disconnected(node))

        injecting = self.target.disconnect(node)
        undo = partial(self.target.reconnect, node, changed_address=changed_address)
        async with self._fault(
            "unplugged", node, injecting, count_effect, undo, counter="nodes disconnected"
        ):
            yield

    @asynccontextmanager
    async def killed(
        self, name: str, *, is_disk_kept: bool = True, called: str = "killed"
    ) -> AsyncIterator[None]:
        """Kill a process. When the context ends, restart it on its old disk or an empty one."""

        async def undo() -> None:
            if not is_disk_kept:
                await self._put_disk_aside(name)
            await self.target.revive(name)

        injecting = self.target.kill(name)
        async with self._fault(
            called, name, injecting, self._exit_counter(name), undo, counter=ENDED, detail="SIGKILL"
        ):
            yield

    @asynccontextmanager
    async def all_killed(self) -> AsyncIterator[None]:
        """Kill every process at once, and start all again when the context ends."""
        everyone = (*self.target.nodes, *self.target.workers)
        async with self._fault(
            "all killed",
            EVERYONE,
            self.target.kill_all(),
            self._exit_counter(*everyone),
            self.target.revive_all,
            counter=ENDED,
            detail="SIGKILL, all at once",
        ):
            yield

    @asynccontextmanager
    async def frozen(self, name: str, *, called: str = "frozen") -> AsyncIterator[None]:
        """Stop a process with SIGSTOP while the context is open."""

        async def count_effect() -> int:
            return int(self.target.is_stopped(name))

        injecting = self.target.freeze(name)
        undo = partial(self.target.thaw, name)
        async with self._fault(
            called, name, injecting, count_effect, undo, counter=STOPPED, detail="SIGSTOP"
        ):
            yield

    @asynccontextmanager
    async def damaged(self, node: str, kind: Kind) -> AsyncIterator[str]:
        """Kill a node and flip one bit on its disk. Yield the file name and the byte's offset.

        When the context ends, the damaged data is moved away, as the node's error message demands,
        and the node starts with an empty disk.
        """
        place = ""

        async def damage() -> None:
            nonlocal place
            await self.target.kill(node)
            place = await self.target.flip_bit(node, kind)
            self.say(f"one bit of {node}'s {kind} is flipped: {place}")

        async def count_effect() -> int:
            return int(bool(place))

        async def undo() -> None:
            # Kill the node again. It refuses to start with the damaged data, so it may be in a
            # restart loop.
            await self.target.kill(node)
            if place:
                await self._put_disk_aside(node)
            await self.target.revive(node)

        name = f"bit flipped in the {kind}"
        async with self._fault(
            name, node, damage(), count_effect, undo, counter="bits flipped", detail="SIGKILL"
        ):
            yield place

    @asynccontextmanager
    async def replies_lost(self, node: str) -> AsyncIterator[tuple[RecordingClient, Relay]]:
        """Start a TCP relay to *node*'s gateway. It forwards requests but holds back replies.

        Yields `(client, relay)`, where the client connects through the relay. Call `relay.reset()`
        to break the connections, which discards the held replies. When the context ends, the relay
        forwards everything again.
        """
        injected = self.now()
        relay = await Relay.start(urlsplit(self.target.urls[node]).netloc)
        self._stack.push_async_callback(relay.stop)
        relay.drop(Direction.FROM_TARGET)
        self.say(f"replies from {node} to the client are lost")
        try:
            yield self.client_of({node: f"http://{relay.address}"}), relay
        finally:
            replies = Direction.FROM_TARGET
            lost = relay.bytes_taken(replies) - relay.bytes_given(replies)
            await relay.heal()
            self._record("replies lost", node, injected, {"bytes of replies": lost})

    @asynccontextmanager
    async def bug_set_off(
        self, target: str, count_effect: Callable[[], int]
    ) -> AsyncIterator[None]:
        """Record a fault for a planted bug, which the `async with` block triggers and repairs.

        *count_effect* returns how many symptoms of the bug were observed.
        """
        injected = self.now()
        self.say(f"fault begins: bug, {target}")
        try:
            yield
        finally:
            self._record("bug", target, injected, {"signs of the bug": count_effect()})

    async def restore_before(self, index: int) -> None:
        """Stop everything, and start a new cluster from the state before the log entry *index*.

        These are the steps of docs/operating/disaster-recovery.md. The cluster is then in
        maintenance mode, and its workers are still stopped.
        """
        first = self.target.nodes[0]
        self.say("the workers are stopped, and then the nodes")
        # Kill the workers: after SIGTERM they would try for 30 s to reach the halted nodes.
        await asyncio.gather(*map(self.target.kill, self.target.workers))
        await asyncio.gather(*map(self.target.end, self.target.nodes))
        self.say(f"on {first}: quorate backup --until {index}, then quorate restore")
        await self._restore(first, str(index))

    async def rescue(self, survivor: str) -> None:
        """Lose all disks but one, and follow docs/operating/disaster-recovery.md."""
        self.say(f"all nodes stop, and only {survivor} keeps its disk")
        await asyncio.gather(*map(self.target.kill, self.target.nodes))
        option = " --replace" if self.setting.is_restore_replacing else ""
        self.say(
            f"on {survivor}: quorate backup --data, then quorate restore --no-maintenance{option}"
        )
        await self._restore(survivor, rescue.REPLACE if option else rescue.COPY)

    @asynccontextmanager
    async def old_disks_mounted(self, *nodes: str) -> AsyncIterator[None]:
        """After a rescue, run these nodes on their former disks while the context is open."""
        swaps = 0

        async def swap() -> None:
            nonlocal swaps
            await asyncio.gather(*map(self.target.kill, nodes))
            for node in nodes:
                await self.target.swap_disks(node)
                self.begun_anew.append((node, self.now()))
                swaps += 1
            await asyncio.gather(*map(self.target.revive, nodes))

        async def count_effect() -> int:
            return swaps

        async with self._fault(
            "old disks mounted", ", ".join(nodes), swap(), count_effect, swap, counter="disks"
        ):
            yield

    async def _restore(self, first: str, how: str) -> None:
        """Restore *first* (see `rescue.restore` for *how*), empty the other nodes, start all."""
        await self.target.restore(first, how)
        self.restores.append(self.now())
        self.begun_anew.append((first, self.now()))
        for node in self.target.nodes:
            if node != first:
                await self._put_disk_aside(node)
        await asyncio.gather(*map(self.target.revive, self.target.nodes))

    async def restart(
        self,
        name: str,
        *,
        called: str = "restarted",
        until: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        """Stop a process with SIGTERM and start it again.

        The fault lasts *until* that call has returned, by default only until the process exists.
        """
        injected, before = self.now(), self.target.start_of(name)
        self.say(f"{name} is asked to stop (SIGTERM), and then started again")
        await self.target.restart(name)
        effects = {REPLACED: int(self.target.start_of(name) != before)}
        if until is not None:
            await until()
        self._record(called, name, injected, effects)

    @asynccontextmanager
    async def _fault(
        self,
        name: str,
        target: str,
        injecting: Coroutine[Any, Any, None],
        count_effect: Callable[[], Coroutine[Any, Any, int]],
        undo: Callable[[], Coroutine[Any, Any, None]],
        *,
        counter: str,
        detail: str = "",
    ) -> AsyncIterator[None]:
        """Inject a fault by awaiting *injecting*. At the end, count its effect and undo it.

        *counter* names the effect's counter, and *detail* is added to the printed line.

        *undo* always runs, even if the injection failed or the effect cannot be counted. So *undo*
        must be safe to run when there is nothing to undo.
        """
        injected = self.now()
        self.say(f"fault begins: {name}, {target}{f' ({detail})' if detail else ''}")
        try:
            await injecting
        except BaseException as error:
            await undo()  # The fault may have been injected in part.
            if isinstance(error, QuorateError) and not isinstance(error, Unsupported):
                message = f"the fault '{name}' on {target} was not injected: {error}"
                raise NotInjected(message) from error
            raise
        effects: Mapping[str, int] = {}
        try:
            try:
                yield
            finally:
                effects = {counter: await count_effect()}
        finally:
            await undo()
            self._record(name, target, injected, effects)

    def _exit_counter(self, *names: str) -> Callable[[], Coroutine[Any, Any, int]]:
        """Return a function that gives `len(names)` if all these processes have exited, else 0."""

        async def count() -> int:
            ended = sum(map(self.target.has_ended, names))
            return ended if ended == len(names) else 0

        return count

    async def _put_disk_aside(self, node: str) -> None:
        await self.target.put_disk_aside(node)
        self.begun_anew.append((node, self.now()))
        self.say(f"{node} will start with an empty disk")

    def _record(self, name: str, target: str, injected: float, effects: Mapping[str, int]) -> None:
        self.healed = self.now()
        self.faults.append(Fault(name, target, injected, self.healed, effects))
        counts = ", ".join(f"{what}: {count}" for what, count in effects.items())
        self.say(f"fault ends: {name}, {target} ({counts})")

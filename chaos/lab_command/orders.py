"""Runs the user's commands on the lab's cluster: kill, freeze, partition, heal.

No other process is affected, because a command can only target this cluster's nodes and workers.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from quorate.base.errors import ConfigurationError
from quorate.chaos.checkers.evidence import Observation
from quorate.chaos.lab.observer import format_role
from quorate.chaos.targets.local import LocalTarget
from quorate.chaos.targets.target import apart
from quorate.node.local.cluster import READY_TIMEOUT_SECONDS, wait_until

DOWN = "down"
Rows = list[dict[str, str]]


class Order(NamedTuple):
    """A `quorate lab` command, as the command line sends it to the running lab."""

    name: str
    names: Sequence[str] = ()  # The nodes and workers to act on. If empty, act on all of them.
    is_one_way: bool = False
    workers: int = 0  # How many workers to add.


class Playground:
    """The lab's cluster and its current faults. It runs one user command at a time."""

    def __init__(
        self,
        target: LocalTarget,
        *,
        newest: Mapping[str, Observation | None],
        tell: Callable[[str], None],
        last_lines: Mapping[str, str],
    ) -> None:
        self._target = target
        self._newest = newest  # Each node's latest view of the cluster.
        self._tell = tell
        self._last_lines = last_lines  # The last line that each process wrote.
        self._ended: dict[str, str] = {}  # For each process that is down, how it was stopped.
        self._cut_off: tuple[str, ...] = ()  # One side of the partition.
        self._lock = asyncio.Lock()
        self.is_over = asyncio.Event()

    async def carry_out(self, order: Order) -> Rows:
        """Run the user's command, and return the rows of its output (possibly none).

        Raises:
            ConfigurationError: the command has an unknown name in it, or cannot be carried out.
        """
        orders: Mapping[str, Callable[[Order], Awaitable[Rows | None]]] = {
            "status": self._status,
            "kill": self._kill,
            "stop": self._stop,
            "restart": self._restart,
            "freeze": self._freeze,
            "damage": self._damage,
            "partition": self._partition,
            "heal": self._heal,
            "add-worker": self._add_workers,
            DOWN: self._down,
        }
        async with self._lock:
            return await orders[order.name](order) or []

    async def _status(self, _order: Order) -> Rows:
        rows: Rows = []
        for name in self._processes:
            row = {"name": name, "state": self._state(name)}
            view = self._newest.get(name)
            if view is not None:
                row["view"] = format_role(view)
                row["hears"] = ", ".join(view.hears) or "no other node"
            rows.append(row | {"url": self._target.urls.get(name, "")})
        return rows

    async def _kill(self, order: Order) -> None:
        chosen = order.names or filter(self._is_running, self._processes)
        running = list(filter(self._check_running, self._validate(chosen, self._processes)))
        await asyncio.gather(*map(self._target.kill, running))
        for name in running:
            self._record_end(name, "killed", f"{name} was killed (SIGKILL)")

    async def _stop(self, order: Order) -> None:
        for name in filter(self._check_running, self._validate(order.names, self._processes)):
            await self._target.thaw(name)
            await self._target.end(name)
            self._record_end(name, "stopped", f"{name} was stopped (SIGTERM)")

    async def _restart(self, order: Order) -> None:
        for name in self._validate(order.names, self._processes):
            if self._is_running(name):
                await self._stop(Order("stop", [name]))
            await self._start(name)

    async def _freeze(self, order: Order) -> None:
        for name in filter(self._check_running, self._validate(order.names, self._processes)):
            await self._target.freeze(name)
            self._tell(f"{name} is frozen (SIGSTOP): it does nothing, but keeps its connections")

    async def _damage(self, order: Order) -> None:
        for name in self._validate(order.names, self._target.nodes):
            place = await self._target.flip_bit(name, "log")
            self._tell(f"one bit of {name}'s log was flipped: {place}")

    async def _partition(self, order: Order) -> None:
        nodes = self._target.nodes
        some = self._validate(order.names, nodes)
        others = [name for name in nodes if name not in some]
        if not others:
            raise ConfigurationError(
                f"a partition needs two sides: name only some of {', '.join(nodes)}"
            )
        links = apart(some, others)
        if order.is_one_way:
            links = tuple((source, target) for source, target in links if target in some)
        await self._target.mend()
        await self._target.cut(links)
        self._cut_off = tuple(some)
        one, other = " and ".join(some), " and ".join(others)
        how = (
            f"traffic from {other} to {one} is blocked" if order.is_one_way else f"{one} | {other}"
        )
        self._tell(f"the network is partitioned: {how}")

    async def _heal(self, _order: Order) -> None:
        if self._cut_off:
            await self._target.mend()
            self._cut_off = ()
            self._tell("the network works again")
        for name in filter(self._is_running, self._processes):
            if self._target.is_stopped(name):
                await self._target.thaw(name)
                self._tell(f"{name} continues")
        for names in (self._target.nodes, self._target.workers):
            ended = [name for name in names if not self._is_running(name)]
            await asyncio.gather(*map(self._start, ended))

    async def _add_workers(self, order: Order) -> None:
        for name in await self._target.add_workers(order.workers):
            await self._wait_ready(name)

    async def _down(self, _order: Order) -> None:
        self.is_over.set()

    async def _start(self, name: str) -> None:
        await self._target.revive(name)
        self._ended.pop(name, None)
        await self._wait_ready(name)

    async def _wait_ready(self, name: str) -> None:
        """Wait until a process that was started is ready, or has ended again."""
        child = self._target.cluster.children[name]
        # A node announces that it is listening, and a worker that it has a session.
        announcement = "listening" if name in self._target.nodes else "session"

        async def outcome() -> str | None:
            if child.announcements.get(announcement):
                return f"{name} was started"
            if not child.is_running and child.is_drained:
                return f"{name} did not start: {self._last_lines.get(name, 'it wrote no output')}"
            return None

        what = f"{name} to start"
        self._tell(await wait_until(outcome, what=what, timeout_seconds=READY_TIMEOUT_SECONDS))

    def _record_end(self, name: str, how: str, message: str) -> None:
        self._ended[name] = how
        self._tell(message)

    def _state(self, name: str) -> str:
        if not self._is_running(name):
            return self._ended.get(name, "ended")
        if self._target.is_stopped(name):
            return "frozen"
        return "cut off" if name in self._cut_off else "running"

    def _check_running(self, name: str) -> bool:
        """Return whether the process is running, and tell the user if it is not."""
        if not self._is_running(name):
            self._tell(f"{name} is not running")
        return self._is_running(name)

    def _is_running(self, name: str) -> bool:
        return not self._target.has_ended(name)

    @property
    def _processes(self) -> Sequence[str]:
        return (*self._target.nodes, *self._target.workers)

    @staticmethod
    def _validate(names: Iterable[str], valid: Sequence[str]) -> list[str]:
        chosen = list(dict.fromkeys(names))
        unknown = [name for name in chosen if name not in valid]
        if unknown:
            raise ConfigurationError(
                f"unknown name: {', '.join(unknown)}; choose from {', '.join(valid)}"
            )
        return chosen

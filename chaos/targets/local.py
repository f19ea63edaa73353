"""The local target: the processes of `quorate up`, with a relay on each link between two nodes.

This target needs neither Docker nor privileges. When a link is cut, its relay buffers the data
instead of forwarding it. The number of buffered bytes shows that the cut took effect. The relays
run in this process, so link faults end when it exits. On Linux, the nodes and workers then exit
too. If this process is killed, its undo journal lists what must be cleaned up.
"""

from __future__ import annotations

import asyncio
import shutil
import tempfile
from collections.abc import Iterable, Mapping
from dataclasses import replace
from itertools import permutations
from pathlib import Path

from quorate.base.system.process_status import is_suspended
from quorate.chaos.lab import disk_corruption, rescue, undo_journal
from quorate.chaos.lab.tcp_proxy import BOTH, Direction, Fault, Relay
from quorate.chaos.lab.undo_journal import Identity, Journal, JournalState
from quorate.chaos.targets.target import BaseTarget, Condition, Kind, NetworkLink, Unsupported
from quorate.node.local.cluster import (
    STOP_TIMEOUT_SECONDS,
    LocalCluster,
    LocalSettings,
    OutputListener,
)

SCRATCH = "quorate-"  # Prefix of our temporary data directories.
LOG_BYTES_MAX = 4 * 1024 * 1024  # How much to read from the log of one process.
_PROCESS, _FROZEN = "process ", "frozen "


class LocalTarget(BaseTarget):
    """A cluster of child processes, which end with this process."""

    name = "local"

    def __init__(self, settings: LocalSettings, listener: OutputListener | None = None) -> None:
        self.cluster = LocalCluster(settings, listener)
        # The key is (node that connects, node that accepts).
        self._relays: dict[NetworkLink, Relay] = {}
        # The link conditions that were set since the last call of `mend`.
        self._conditions: dict[NetworkLink, Condition] = {}
        self._disconnected: set[str] = set()
        self._frozen: set[str] = set()
        self._counted: dict[Relay, int] = {}  # Each relay's counter at the last `mend`.
        self._journal: Journal | None = None

    @property
    def nodes(self) -> tuple[str, ...]:
        return tuple(self.cluster.places)

    @property
    def workers(self) -> tuple[str, ...]:
        return tuple(name for name in self.cluster.children if name not in self.cluster.places)

    @property
    def urls(self) -> Mapping[str, str]:
        return {name: place.url for name, place in self.cluster.places.items()}

    def session_of(self, worker: str) -> str | None:
        return self.cluster.children[worker].announcements.get("session")

    def logs(self) -> Mapping[str, str]:
        directory = self.cluster.settings.data / "logs"
        return {file.stem: _tail(file) for file in sorted(directory.glob("*.log"))}

    async def start(self) -> None:
        data = str(self.cluster.settings.data)
        self._journal = Journal.begin(self.name, at_exit=heal, data=data)
        for source, target in permutations(self.nodes, 2):
            relay = await Relay.start(self.cluster.places[target].raft)
            self._relays[source, target] = relay
            self.cluster.detours[source, target] = relay.address
        try:
            await self.cluster.start()
        finally:
            for name in self.cluster.children:
                self._note_process(name)
        await self.cluster.wait_ready()

    async def stop(self) -> None:
        for name in tuple(self._frozen):
            await self.thaw(name)
        self._disconnected.clear()
        # Repair the links first, because a stopping worker needs a quorum to release its tasks.
        await self.mend()
        await self.cluster.stop()
        relays, self._relays = self._relays, {}
        await asyncio.gather(*(relay.stop() for relay in relays.values()))
        if self._journal is not None:
            self._journal.end()

    # Processes and disks.

    async def kill(self, name: str) -> None:
        await self.cluster.kill(name)
        self._forget_freeze(name)

    async def end(self, name: str) -> None:
        await self.cluster.children[name].stop(timeout_seconds=STOP_TIMEOUT_SECONDS)
        self._forget_freeze(name)

    async def revive(self, name: str) -> None:
        if not self.has_ended(name):
            return
        if name in self.cluster.places:
            await self.cluster.start_node(name)
        else:
            await self.cluster.start_worker(name)
        self._note_process(name)

    async def restart(self, name: str) -> None:
        await self.end(name)
        await self.revive(name)

    async def kill_all(self) -> None:
        await self.cluster.kill_all()
        for name in self.cluster.children:
            self._forget_freeze(name)

    async def revive_all(self) -> None:
        for name in (*self.nodes, *self.workers):
            await self.revive(name)

    async def freeze(self, name: str) -> None:
        self._note(_FROZEN + name)
        self._frozen.add(name)
        self.cluster.freeze(name)

    async def thaw(self, name: str) -> None:
        self.cluster.thaw(name)
        self._forget_freeze(name)

    async def add_workers(self, count: int) -> list[str]:
        first = len(self.workers) + 1
        names = [f"worker{number}" for number in range(first, first + count)]
        for name in names:
            await self.cluster.start_worker(name)
            self._note_process(name)
        return names

    async def flip_bit(self, node: str, kind: Kind) -> str:
        return disk_corruption.flip_bit(self._disk_of(node), kind)

    async def put_disk_aside(self, node: str) -> None:
        disk_corruption.put_aside(self._disk_of(node))

    async def swap_disks(self, node: str) -> None:
        disk_corruption.swap(self._disk_of(node))

    async def restore(self, node: str, how: str) -> None:
        program = self.cluster.programs.get(node, self.cluster.settings.node_program)
        await asyncio.to_thread(rescue.restore, self._disk_of(node), how, program)

    # Network links.

    async def mend(self) -> None:
        self._conditions.clear()
        self._impose()
        self._counted = {relay: _held_back(relay) for relay in self._relays.values()}

    async def held_back(self) -> int:
        return sum(
            _held_back(relay) - self._counted.get(relay, 0) for relay in self._relays.values()
        )

    async def disconnect(self, node: str) -> None:
        self._disconnected.add(node)
        self._impose()

    async def reconnect(self, node: str, *, changed_address: bool = False) -> None:
        if changed_address:
            raise Unsupported("local processes cannot change their address: use --target docker")
        self._disconnected.discard(node)
        self._impose()

    # Observable effects.

    def has_ended(self, name: str) -> bool:
        return not self.cluster.children[name].is_running

    def is_stopped(self, name: str) -> bool:
        return is_suspended(self.cluster.children[name].pid)

    def is_disconnected(self, node: str) -> bool:
        return node in self._disconnected

    def start_of(self, name: str) -> str:
        return str(self.cluster.children[name].pid)

    async def _set(self, links: Iterable[NetworkLink], **changes: object) -> None:
        for link in links:
            before = self._conditions.get(link, Condition())
            self._conditions[link] = replace(before, **changes)  # type: ignore[arg-type]
        self._impose()

    def _impose(self) -> None:
        """Set the faults of every relay from the conditions of its links.

        Each pair of nodes has two relays, because either node may open the connection. So each
        link's condition is applied to both relays, in the matching direction.
        """
        for (source, target), relay in self._relays.items():
            forward = self._condition(source, target)
            backward = self._condition(target, source)
            relay.impose(_as_fault(forward), Direction.TO_TARGET)
            relay.impose(_as_fault(backward), Direction.FROM_TARGET)
            relay.is_resetting = forward.is_reset or backward.is_reset
            if relay.is_resetting:
                relay.reset()

    def _condition(self, source: str, target: str) -> Condition:
        if self._disconnected & {source, target}:
            return Condition(is_cut=True)
        return self._conditions.get((source, target), Condition())

    def _disk_of(self, node: str) -> Path:
        if not self.has_ended(node):
            raise Unsupported(f"{node} is running and uses its disk: kill it first")
        return self.cluster.settings.data / node

    def _note_process(self, name: str) -> None:
        """Record the process in the journal, unless it has already ended."""
        child = self.cluster.children[name]
        if child.is_running:
            started = undo_journal.identity_of(child.pid).started
            self._note(_PROCESS + name, pid=child.pid, started=started)

    def _note(self, fault: str, **undo: object) -> None:
        assert self._journal is not None, "a process or fault was recorded before `start`"
        self._journal.note(fault, **undo)

    def _forget_freeze(self, name: str) -> None:
        if name in self._frozen:
            self._frozen.discard(name)
            assert self._journal is not None, "a process can be frozen only after `start`"
            self._journal.forget(_FROZEN + name)


def heal(state: JournalState) -> list[str]:
    """End the processes of a killed run, and remove its data directory if it is a temporary one.

    Returns:
        A line for each process and directory.
    """
    lines = []
    for fault, entry in state.faults.items():
        if not fault.startswith(_PROCESS):
            continue
        process = Identity(entry["pid"], entry["started"])
        if process.end(timeout_seconds=STOP_TIMEOUT_SECONDS):
            lines.append(f"{fault.removeprefix(_PROCESS)} was ended (process {process.pid})")
    data = Path(state.about["data"])
    is_temporary = data.parent == Path(tempfile.gettempdir()) and data.name.startswith(SCRATCH)
    if is_temporary and data.is_dir():
        shutil.rmtree(data)
        lines.append(f"{data} was removed")
    state.journal.end()
    return lines


def _as_fault(condition: Condition) -> Fault:
    return Fault(
        is_dropping=condition.is_cut,
        delay_seconds=condition.delay_seconds,
        bytes_per_second=condition.bytes_per_second,
        loss=condition.loss,
    )


def _held_back(relay: Relay) -> int:
    """Return the number of delayed bytes plus the number of reset connections."""
    return relay.connections_reset + sum(relay.bytes_held_back(direction) for direction in BOTH)


def _tail(file: Path) -> str:
    """Return the last `LOG_BYTES_MAX` bytes of a log, without an incomplete first line."""
    with file.open("rb") as opened:
        cut = max(0, file.stat().st_size - LOG_BYTES_MAX)
        opened.seek(cut)
        text = opened.read().decode(errors="replace")
    return text.partition("\n")[2] if cut else text

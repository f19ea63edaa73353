"""The interface of a target: a running cluster in which faults can be injected and undone.

Nodes are named by their ids, workers by their names, and a network link by a pair of nodes. A
target raises `Unsupported` for what it cannot do. Each fault has an observable effect, which shows
that it was really injected.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from itertools import permutations, product
from typing import Literal, Protocol

from quorate.base.errors import ConfigurationError

NetworkLink = tuple[str, str]  # (source node, destination node); one direction.
Kind = Literal["log", "snapshot"]  # The kinds of a node's files.


class Unsupported(ConfigurationError):
    """The target cannot perform an operation on this host.

    The message says what is missing, and what to use instead.
    """


class KernelUnsupported(Unsupported):
    """The host's kernel lacks a required feature. This is not a mistake in the user's setup."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Condition:
    """The faults on a network link, by default none. A cut or reset overrides the other faults."""

    is_cut: bool = False
    is_reset: bool = False
    delay_seconds: float = 0.0
    bytes_per_second: float | None = None
    loss: float = 0.0  # The share of packets that is lost, from 0 to 1.

    @property
    def is_queueing(self) -> bool:
        """Whether the link is delayed or throttled, which requires a packet queue."""
        return bool(self.delay_seconds) or self.bytes_per_second is not None


class Target(Protocol):
    """A cluster of nodes and workers, which runs until `stop` is called."""

    name: str

    @property
    def nodes(self) -> tuple[str, ...]:
        """Every node's id, running or not."""

    @property
    def workers(self) -> tuple[str, ...]:
        """Every worker that was started."""

    @property
    def urls(self) -> Mapping[str, str]:
        """The URL of each node's gateway."""

    def session_of(self, worker: str) -> str | None:
        """The worker's id in the cluster, or None before it has joined."""

    def logs(self) -> Mapping[str, str]:
        """The log of each process, by name. Of a long log, only the end is returned."""

    async def start(self) -> None:
        """Start the cluster and wait until it serves."""

    async def stop(self) -> None:
        """Undo every fault and end all processes. Can be called in any state, and repeatedly."""

    # Faults on processes and disks.

    async def kill(self, name: str) -> None:
        """Send SIGKILL to a node or worker. `revive` undoes it, `has_ended` shows its effect."""

    async def end(self, name: str) -> None:
        """Stop a node or worker with SIGTERM. `revive` undoes it, `has_ended` shows its effect."""

    async def revive(self, name: str) -> None:
        """Start a node or worker that has ended, on the same disk."""

    async def restart(self, name: str) -> None:
        """Stop a node or worker with SIGTERM and start it again. `start_of` shows the effect."""

    async def kill_all(self) -> None:
        """Send SIGKILL to every process at once, so that only data written to files survives."""

    async def revive_all(self) -> None:
        """Start everything that has ended, nodes first."""

    async def freeze(self, name: str) -> None:
        """Freeze a process. Its connections stay open.

        `thaw` undoes this, and `is_stopped` shows the effect.
        """

    async def thaw(self, name: str) -> None:
        """Let a frozen process continue."""

    async def add_workers(self, count: int) -> list[str]:
        """Start *count* more workers; return their names."""

    async def flip_bit(self, node: str, kind: Kind) -> str:
        """Flip a bit on the disk of a node that has ended; return the file name and the offset.

        To undo this, call `flip_bit` again or `put_disk_aside`.

        Raises:
            Unsupported: the node is running, or has no such file yet.
        """

    async def put_disk_aside(self, node: str) -> None:
        """Move away the data of a node that has ended, so that it starts with an empty disk.

        Users repair a node with damaged data in the same way. After its restart, the node gets the
        data again from the other nodes.
        """

    async def swap_disks(self, node: str) -> None:
        """Exchange the data of a node that has ended with the first copy that was put aside."""

    async def restore(self, node: str, how: str) -> None:
        """Back up and restore the data of a node that has ended. `rescue.py` explains *how*.

        The node then starts a new cluster. The other nodes need empty disks.

        Raises:
            QuorateError: the node is running, or the backup or the restore has failed.
        """

    # Faults on the network links between nodes. `mend` undoes them; `held_back` shows their effect.

    async def cut(self, links: Iterable[NetworkLink]) -> None:
        """Silently drop everything that is sent over these links."""

    async def reset(self, links: Iterable[NetworkLink]) -> None:
        """Reset the connections on these links, and refuse or reset new ones.

        A reset ends a TCP connection in both directions, so it is enough to name one direction.
        """

    async def slow(self, links: Iterable[NetworkLink], delay_seconds: float) -> None:
        """Delay everything that is sent over these links."""

    async def throttle(self, links: Iterable[NetworkLink], bytes_per_second: float) -> None:
        """Limit the rate of these links."""

    async def lose(self, links: Iterable[NetworkLink], share: float) -> None:
        """Drop this fraction of the packets. TCP retransmits them, so the nodes see delays."""

    async def mend(self) -> None:
        """Repair every link."""

    async def held_back(self) -> int:
        """Return how much traffic was dropped, reset or delayed since the last `mend`.

        The unit is bytes, packets or connections, depending on the fault and the target.
        """

    async def disconnect(self, node: str) -> None:
        """Disconnect a node from the other nodes. Clients can still reach it."""

    async def reconnect(self, node: str, *, changed_address: bool = False) -> None:
        """Reconnect a node under the same name, with the same address or a new one."""

    # Observable effects.

    def has_ended(self, name: str) -> bool:
        """Whether the process has ended, which is the effect of a kill."""

    def is_stopped(self, name: str) -> bool:
        """Whether the process is stopped, which is the effect of a freeze."""

    def is_disconnected(self, node: str) -> bool:
        """Whether the node is disconnected from the others."""

    def start_of(self, name: str) -> str:
        """An identifier of the process's latest start. It changes with every restart."""


def alone(node: str, nodes: Iterable[str]) -> tuple[NetworkLink, ...]:
    """Return the links between *node* and all others, in both directions."""
    return tuple(link for link in permutations(nodes, 2) if node in link)


def deaf(node: str, nodes: Iterable[str]) -> tuple[NetworkLink, ...]:
    """Return the links to *node*. If they are cut, the node can send but not receive."""
    return tuple((other, node) for other in nodes if other != node)


def apart(some: Iterable[str], others: Iterable[str]) -> tuple[NetworkLink, ...]:
    """Return the links between two groups of nodes, in both directions."""
    pairs = list(product(some, others))
    return (*pairs, *((other, one) for one, other in pairs))


def ring_of_majorities(nodes: Iterable[str]) -> tuple[NetworkLink, ...]:
    """Return the links between nodes that are not neighbours in a ring.

    If these links are cut, each node reaches a different majority (Jepsen's majorities-ring). In a
    ring of three, all nodes are neighbours, so the result has one direction of the link between
    each pair instead.
    """
    names = list(nodes)
    count = len(names)
    neighbours = (1,) if count == 3 else (1, count - 1)  # Steps along the ring to a reachable node.
    return tuple(
        (one, other)
        for (i, one), (j, other) in permutations(enumerate(names), 2)
        if (j - i) % count not in neighbours
    )


class BaseTarget(ABC):
    """A base class that implements the network faults of `Target` by calling `_set`."""

    async def cut(self, links: Iterable[NetworkLink]) -> None:
        await self._set(links, is_cut=True)

    async def reset(self, links: Iterable[NetworkLink]) -> None:
        await self._set(links, is_reset=True)

    async def slow(self, links: Iterable[NetworkLink], delay_seconds: float) -> None:
        await self._set(links, delay_seconds=delay_seconds)

    async def throttle(self, links: Iterable[NetworkLink], bytes_per_second: float) -> None:
        await self._set(links, bytes_per_second=bytes_per_second)

    async def lose(self, links: Iterable[NetworkLink], share: float) -> None:
        await self._set(links, loss=share)

    @abstractmethod
    async def _set(self, links: Iterable[NetworkLink], **changes: object) -> None:
        """Apply *changes* to the `Condition` of these links."""

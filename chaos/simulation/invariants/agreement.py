"""Checks that only corrupted nodes are taken out of service, and that those do not stay wrong."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.cluster.state_machine.packing import Packer
from quorate.cluster.state_machine.snapshot import writer

OUT_SECONDS = 5.0  # By then, a node with a wrong hash must have stopped applying entries.
HEALED_SECONDS = 9.0  # By then, its whole state must be right.

Finding = tuple[str, str]


class Corrupted:
    """The nodes that a fault has corrupted."""

    def __init__(self) -> None:
        self.since: dict[str, float] = {}

    def is_excused(self, name: str, now: float, seconds: float = HEALED_SECONDS) -> bool:
        """Whether the state of the node may still be wrong."""
        return name in self.since and now < self.since[name] + seconds

    def look(self, node: SimulatedNode, now: float) -> Iterator[Finding]:
        """Check a running node."""
        assert node.replica is not None
        trouble = node.replica.trouble
        if trouble is None:
            return
        what = f"{node.name} has {trouble.message}: {trouble.error}\n{trouble.traceback or ''}"
        if trouble.kind == "disputed":
            if not any(self.is_excused(name, now) for name in self.since):
                yield "no node halts or diverges without a bug", what
        elif node.name not in self.since:
            yield "no node halts or diverges without a bug", what
        elif not self.is_excused(node.name, now):
            yield "a node that is alone with a bug is healed", what


def compare_states(nodes: Sequence[SimulatedNode]) -> Iterator[Finding]:
    """Compare the states of nodes that have applied the same entries, section by section."""
    dumps = [
        (node.name, [(each[1], Packer().pack(each)) for each in writer.dump(node.replica.machine)])
        for node in nodes
        if node.replica is not None
    ]
    for name, sections in dumps[1:]:
        pairs = zip(sections, dumps[0][1], strict=False)
        if differing := next((mine[0] for mine, first in pairs if mine != first), None):
            yield "all nodes converge", f"{name} and {dumps[0][0]} end with other {differing}"

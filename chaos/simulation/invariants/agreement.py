"""Checks that only corrupted nodes are taken out of service, and that those do not stay wrong."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import product

from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.packing import Packer
from quorate.cluster.state_machine.snapshot import writer

OUT_SECONDS = 5.0  # By then, a node with a wrong hash must have stopped applying entries.
HEALED_SECONDS = 9.0  # By then, its whole state must be right.

Finding = tuple[str, str]  # The broken rule, and what happened.


class Corrupted:
    """The nodes that a fault has corrupted."""

    def __init__(self) -> None:
        self.since: dict[str, float] = {}  # When each node was corrupted.

    def is_excused(self, name: str, now: float, seconds: float = HEALED_SECONDS) -> bool:
        """Whether the state of the node may still be wrong."""
        return name in self.since and now < self.since[name] + seconds

    def check(self, node: SimulatedNode, now: float) -> Iterator[Finding]:
        """Check that *node* has halted or diverged only if a recent corruption explains it."""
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
    dumps = [(node.name, _packed_sections(node.replica.machine)) for node in nodes if node.replica]
    # Compare each node with the first one, if there is any.
    for (first_name, first_sections), (name, sections) in product(dumps[:1], dumps[1:]):
        pairs = zip(sections, first_sections, strict=False)
        if differing := next((section[0] for section, first in pairs if section != first), None):
            yield "all nodes converge", f"{name} and {first_name} end with other {differing}"


def _packed_sections(machine: StateMachine) -> list[tuple[str, bytes]]:
    """The name and the serialized content of each section of a snapshot of *machine*."""
    return [(section[1], Packer().pack(section)) for section in writer.dump(machine)]

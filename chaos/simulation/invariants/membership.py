"""Checks membership changes against the configurations that the nodes have applied."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import pairwise

from quorate.chaos.simulation.clients.cluster_admin import AdminRequest
from quorate.chaos.simulation.history import Outcome
from quorate.cluster.raft.membership import Configuration, Stage


class Members:
    """Every committed configuration, by its log index."""

    def __init__(self) -> None:
        self._known: dict[int, Configuration] = {}
        self.names: frozenset[str] | None = None  # None until the cluster is formed.

    def agree(self, index: int, configuration: Configuration) -> bool:
        """Record the configuration applied at *index*; return whether all nodes agree on it."""
        known = self._known.setdefault(index, configuration)
        is_newest = known is configuration and index == max(self._known)
        if is_newest and configuration.stage is Stage.FORMED:
            self.names = names_in(configuration)
        return known == configuration

    def include(self, name: str) -> bool:
        """Whether *name* is a member. Before the cluster has formed, this is always true."""
        return self.names is None or name in self.names

    def changes(self) -> Counter[tuple[str, str]]:
        """Count how often each node was added to the cluster, and how often it was removed."""
        counts: Counter[tuple[str, str]] = Counter()
        formed = [
            names_in(configuration)
            for _, configuration in sorted(self._known.items())
            if configuration.stage is Stage.FORMED
        ]
        for before, after in pairwise(formed):
            counts.update(("add", name) for name in sorted(after - before))
            counts.update(("remove", name) for name in sorted(before - after))
        return counts


def names_in(configuration: Configuration) -> frozenset[str]:
    """The ids of the members."""
    return frozenset(member.id for member in configuration.members)


def judge_requests(
    changes: Counter[tuple[str, str]], requests: Iterable[AdminRequest]
) -> Iterator[tuple[str, str]]:
    """Check that confirmed requests took effect and refused requests did not."""
    confirmed: Counter[tuple[str, str]] = Counter()
    possible: Counter[tuple[str, str]] = Counter()
    for request in requests:
        if request.action == "lead":
            continue
        change = request.action, request.name
        confirmed[change] += int(request.outcome is Outcome.OK)
        possible[change] += int(request.outcome is not Outcome.FAIL)
    for change in sorted({*possible, *changes}):
        if not confirmed[change] <= changes[change] <= possible[change]:
            unknown = possible[change] - confirmed[change]
            reported = f"confirmed {confirmed[change]} times, with {unknown} unknown outcomes"
            what = f"{' '.join(change)} happened {changes[change]} times, but was {reported}"
            yield "membership changes match their reported outcomes", what

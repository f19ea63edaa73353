"""Finds the least loaded worker among many worker groups, without a scan.

Workers that each have a tag or a queue of their own form as many groups as there are workers. A
*pool* holds those groups of one queue partition that have the same types, node and barred work.

Those of them that also serve the same queues form a *team*, which the pools of all these queues
share. A team sorts its groups and a pool sorts its teams, so a group is not sorted for each queue.

Both sort a changed member only when they are next asked for a worker. So a lease costs nothing in
the worker's other queues while they have no tasks. The results do not depend on when that happens.
"""

from __future__ import annotations

from abc import abstractmethod
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from quorate.cluster.state_machine.records.workers import Work, Worker, without_abilities
from quorate.cluster.state_machine.sorted_records import Ordered

if TYPE_CHECKING:
    from quorate.cluster.state_machine.records.ready.sub_queues import QueuePartition, SubQueue
    from quorate.cluster.state_machine.records.ready.worker_groups import WorkerGroup, WorkerNode


PoolKey = tuple[tuple[str, ...], str, tuple[Work, ...]]  # Types, node and barred work.
TeamKey = tuple[tuple[str, ...], tuple[str, ...], PoolKey]  # Queues and required tags.

_by_load: Final = attrgetter("load_key")


class Ranked:
    """Workers that are sorted by the least loaded of them: a group or a `Ranking`."""

    __slots__ = ("sorted_in",)

    def __init__(self) -> None:
        self.sorted_in: list[Place] = []  # Its places that were sorted since it last changed.

    @abstractmethod
    def first_group(self) -> WorkerGroup | None:
        """The group of the least loaded worker with a free slot."""

    def note_change(self) -> None:
        """Make the rankings that contain these workers sort them again."""
        while self.sorted_in:
            place = self.sorted_in.pop()
            place.ranking.changed.append(place)
            place.ranking.note_change()


class Place:
    """A member's place in a ranking. It is either in `Ranking.changed` or in `Ranked.sorted_in`."""

    __slots__ = ("group", "load_key", "member", "ranking")

    def __init__(self, ranking: Ranking, member: Ranked) -> None:
        self.ranking = ranking
        self.member = member
        # The group and the key of the member's least loaded worker when the place was last sorted.
        self.group: WorkerGroup | None = None
        self.load_key: tuple[int, int, int] | None = None


class Ranking(Ranked):
    """The groups of a team, or the teams of a pool, by load."""

    __slots__ = ("_available", "changed", "places")

    def __init__(self) -> None:
        super().__init__()
        self.places: dict[Ranked, Place] = {}
        self.changed: list[Place] = []
        self._available: Ordered[Place] = Ordered(_by_load)

    def add(self, member: Ranked) -> None:
        """Add a member, unless it is one already."""
        if member not in self.places:
            place = self.places[member] = Place(self, member)
            self.changed.append(place)
            self.note_change()

    def discard(self, member: Ranked) -> None:
        """Remove a member that has lost its last worker, unless it is removed already."""
        if member in self.places:
            self._sort()
            member.sorted_in.remove(self.places.pop(member))

    def free(self) -> None:
        """Break the reference cycles of a ranking whose state was replaced."""
        for member in self.places:
            member.sorted_in.clear()
        self.places.clear()
        self.changed.clear()
        self._available = Ordered(_by_load)

    def first_group(self) -> WorkerGroup | None:
        if self.changed:
            self._sort()
        place = self._available.first
        return None if place is None else place.group

    def _sort(self) -> None:
        # Remove all old keys first, because a worker may have taken its key to another group.
        for place in self.changed:
            if place.load_key is not None:
                self._available.remove(place)
        for place in self.changed:
            group = place.group = place.member.first_group()
            worker = None if group is None else group.available.first
            place.load_key = None if worker is None else worker.load_key
            if worker is not None:
                self._available.add(place)
            place.member.sorted_in.append(place)
        self.changed.clear()


class Pool:
    """Worker groups that can all run the same tasks of a partition. An empty pool is removed."""

    __slots__ = ("_top", "barred", "groups", "key", "node", "only", "partition", "teams", "types")

    def __init__(self, partition: QueuePartition, group: WorkerGroup) -> None:
        """Create an empty pool for groups like *group*."""
        self.partition = partition
        self.key: PoolKey = group.pool_key
        self.types: dict[str, None] = group.types
        self.barred: dict[str, None] = {  # The types from which its workers are held back here.
            type_: None
            for queue, type_, tags in group.barred
            if queue == partition.key[0] and tags == without_abilities(partition.key[1])
        }
        self.node: WorkerNode = group.node
        self.groups: dict[WorkerGroup, Ranking] = {}  # Each with its team.
        self.only: WorkerGroup | None = None  # The group, if there is just one.
        self.teams = Ranking()
        self._top: Ranked = self.teams  # `teams`, or the only team if there is just one.

    def add(self, group: WorkerGroup, team: Ranking) -> None:
        """Add a group, also to its *team*."""
        self.groups[group] = team
        team.add(group)
        self.teams.add(team)
        self._note_members()

    def remove(self, group: WorkerGroup) -> Ranking:
        """Remove a group that has lost its last member, also from its team. Return the team."""
        team = self.groups.pop(group)
        team.discard(group)
        if not team.places:
            self.teams.discard(team)
        self._note_members()
        return team

    def free(self) -> None:
        """Break the reference cycles of a pool whose state was replaced."""
        for team in self.groups.values():
            team.free()
        self.teams.free()

    def takes(self, type_: str) -> bool:
        """Whether its workers may get tasks of this type, once they have free slots."""
        if self.node.is_suspended or (self.barred and type_ in self.barred):
            return False
        return not self.types or type_ in self.types

    def next_sub_queue(self) -> SubQueue | None:
        """The first sub-queue of the partition whose tasks its workers may get."""
        best = self.partition.best(self.types)
        if best is None or not self.barred:
            return best
        for sub_queue in self.partition.in_order:
            if sub_queue.type not in self.barred and (
                not self.types or sub_queue.type in self.types
            ):
                return sub_queue
        return None

    def least_loaded(self) -> Worker | None:
        """The least loaded worker with a free slot."""
        group = self.only or self._top.first_group()
        return None if group is None else group.available.first

    def best(self) -> SubQueue | None:
        """Like `WorkerGroup.best` for its least loaded worker, while the partition has tasks."""
        group = None if self.partition.best(self.types) is None else self._top.first_group()
        return None if group is None else group.next_sub_queue()

    def _note_members(self) -> None:
        self.only = next(iter(self.groups)) if len(self.groups) == 1 else None
        self._top = next(iter(self.teams.places)) if len(self.teams.places) == 1 else self.teams

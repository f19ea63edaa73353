"""Configurations: log entries that say who the members are and whose votes count.

A configuration takes effect when it is appended and is undone when it is truncated. A new one adds,
replaces or removes one member, and is appended only after the leader's own no-op is committed
(Ongaro's dissertation, §4.1, and his correction of 2015,
https://groups.google.com/g/raft-dev/c/t4xj6dJTP6E).

A configuration names the incarnation (the random id) of each member's disk. A member that returns
with another incarnation has lost its log and its votes. Its votes and acknowledgements do not count
until it has caught up and a new configuration names its new incarnation. This rule must hold from
the first write on, so a new cluster counts as *formed* only after all members have connected and
their incarnations are recorded. Until then, elections and commits need all members instead of a
majority.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import IntEnum
from typing import NamedTuple

import msgpack

from quorate.base.errors import UnsupportedVersion

CONFIGURATION = b"\x04"  # The first byte of a configuration entry; pysyncobj uses 0 to 3.
LOST_MAJORITY = "docs/operating/disaster-recovery.md#a-majority-is-lost"
_VERSION = 1


class Stage(IntEnum):
    """The stages of bootstrapping a new cluster."""

    UNFORMED = 0  # The members are known only from the command line.
    # Every member's disk incarnation is known, but not all members have stored this list yet.
    FORMING = 1
    FORMED = 2  # Elections and commits now need only a majority, not all members.


class Member(NamedTuple):
    """One voting member. The address may be outdated: a node's settings may have a newer one."""

    id: str
    raft: str
    incarnation: str  # Empty until the incarnation of the member's disk is known.


class Configuration(NamedTuple):
    """The members, sorted by id."""

    stage: Stage
    cluster_id: str  # Empty until the cluster forms, unless it was restored from a backup.
    members: tuple[Member, ...]

    @property
    def votes_needed(self) -> int:
        """The quorum size for elections and commits, including the candidate or leader itself."""
        if self.stage is not Stage.FORMED:
            return len(self.members)
        return len(self.members) // 2 + 1

    def member(self, node_id: str) -> Member | None:
        """The member with this id, or None."""
        return next((member for member in self.members if member.id == node_id), None)

    def counts(self, node_id: str, incarnation: str) -> bool:
        """Whether votes and acknowledgements of that node count."""
        member = self.member(node_id)
        if member is None:
            return False
        return self.stage is not Stage.FORMED or member.incarnation == incarnation

    def bound(self, incarnations: Mapping[str, str], *, cluster_id: str) -> Configuration:
        """This configuration in the stage FORMING, with the incarnations of all members."""
        members = tuple(m._replace(incarnation=incarnations[m.id]) for m in self.members)
        return Configuration(Stage.FORMING, cluster_id, members)

    def formed(self) -> Configuration:
        """Return a copy in the stage `FORMED`, where a majority can elect and commit."""
        return self._replace(stage=Stage.FORMED)

    def with_member(self, member: Member) -> Configuration:
        """The configuration with *member* added or replaced."""
        others = [other for other in self.members if other.id != member.id]
        return self._replace(members=tuple(sorted([*others, member])))

    def without(self, node_id: str) -> Configuration:
        """The configuration without that member."""
        return self._replace(members=tuple(m for m in self.members if m.id != node_id))

    def joined_by(self, members: tuple[Member, ...]) -> Configuration:
        """Return this configuration, with its members replaced by *members* if it is `UNFORMED`.

        After a backup was restored, the configuration in the snapshot has no members until the
        cluster has formed. Until then, the members in the settings are used.
        """
        return self._replace(members=members) if self.stage is Stage.UNFORMED else self

    def pack(self) -> bytes:
        """Serialize this configuration as the content of a log entry."""
        members = [list(member) for member in self.members]
        return CONFIGURATION + bytes(
            msgpack.packb([_VERSION, int(self.stage), self.cluster_id, members])
        )


def unpack(command: bytes) -> Configuration:
    """Unpack what `Configuration.pack` returned.

    Raises:
        UnsupportedVersion: a newer program wrote it.
    """
    version, stage, cluster_id, members = msgpack.unpackb(command[1:])
    if version > _VERSION:
        raise UnsupportedVersion(
            f"the log has a configuration of version {version}; this program supports {_VERSION}"
        )
    return Configuration(Stage(stage), cluster_id, tuple(Member(*member) for member in members))


def unformed(addresses: Mapping[str, str]) -> Configuration:
    """The initial configuration from the command line, used until all members have connected."""
    members = tuple(Member(id_, raft, "") for id_, raft in sorted(addresses.items()))
    return Configuration(Stage.UNFORMED, "", members)


def majority_is_lost(new_disks: Iterable[str]) -> str:
    """The message that explains why no leader can be elected, although the members are running."""
    return (
        f"a majority is lost, because these members have new, empty disks: {', '.join(new_disks)}"
    )

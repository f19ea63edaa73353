"""Decides when to switch to the newest state machine version that every member supports.

A new cluster switches at once. After a rolling upgrade, the cluster keeps the state machine version
and the file formats of the last release until an operator asks for the new ones, or until every
member has supported them for an hour. Until the cluster switches, any node can be downgraded to
that release. Every node runs the one-hour timer, so a change of leader does not reset it.

Still older rules are raised to those of the last release at once, without waiting for any member.
"""

from __future__ import annotations

import asyncio

from quorate.base.errors import ChangeRefused, UnsupportedVersion
from quorate.base.values.rule_versions import (
    FIRST_VERSION,
    NEWEST_VERSION,
    OLDEST_SERVED_VERSION,
)
from quorate.cluster.raft.driver import Driver
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.machine import StateMachine

_POLL_SECONDS = 0.1


def check_version(machine: StateMachine, *, newest: int = NEWEST_VERSION) -> None:
    """Check that this program supports the state machine version that the cluster uses.

    Raises:
        UnsupportedVersion: the cluster uses a newer version. The message says what to do.
    """
    if machine.version > newest:
        raise UnsupportedVersion(
            f"the cluster switched to state machine version {machine.version} at or before entry "
            f"{machine.applied_index}, but this program supports versions up to {newest}; install "
            "the version of Quorate that the other nodes run, and start this node again"
        )


class Upgrade:
    """Tracks each member's newest state machine version, and when an upgrade became possible."""

    def __init__(
        self, driver: Driver, machine: StateMachine, *, newest_version: int, after_seconds: float
    ) -> None:
        self._driver = driver
        self._machine = machine
        self._newest = newest_version
        self._after_seconds = after_seconds
        self._loop = asyncio.get_running_loop()
        self._versions: dict[str, int] = {driver.engine.node_id: newest_version}
        self._possible_since: float | None = None
        self._is_asked = False
        self._next_poll_at = 0.0

    def poll(self) -> None:
        """Record each connected member's newest supported version. Called often, on all nodes."""
        now = self._loop.time()
        if now >= self._next_poll_at:
            self._next_poll_at = now + _POLL_SECONDS
            self._update_versions(now)

    def _update_versions(self, now: float) -> None:
        for node_id, connection in self._driver.mesh.connections.items():
            if connection.handshake is not None:
                self._versions[node_id] = connection.handshake.machine_version
        if self._possible_version() <= self._machine.version:
            self._possible_since = None
            self._is_asked = False
        elif self._possible_since is None:
            self._possible_since = now

    def ask(self) -> int:
        """On the leader, request an upgrade as soon as possible. Return the target version.

        Raises:
            ChangeRefused: a member does not support the newest version or cannot be reached.
        """
        self._update_versions(self._loop.time())
        for member in self._driver.engine.configuration.members:
            if not self._is_connected(member.id):
                raise ChangeRefused(
                    f"{member.id} cannot be reached, so its version cannot be checked"
                )
            self.check_program(member.id)
        self._is_asked = True
        return self._newest

    def check_program(self, node_id: str) -> None:
        """Check that a connected member supports the newest state machine version.

        Raises:
            ChangeRefused: the member runs an older version.
        """
        supported = self._versions.get(node_id, self._newest)
        if supported < self._newest:
            raise ChangeRefused(
                f"{node_id} runs an older version of Quorate, which supports state machine "
                f"versions up to {supported}, not {self._newest}; upgrade it first"
            )

    def first_command(self) -> RaiseVersion | None:
        """On a new leader, return the command that must precede all others, if the rules are old.

        Every node that may connect supports `OLDEST_SERVED_VERSION`.
        """
        if not self._machine.has_old_rules:
            return None
        self._update_versions(self._loop.time())
        is_new_cluster = self._machine.version == FIRST_VERSION
        wanted = self._possible_version() if is_new_cluster else OLDEST_SERVED_VERSION
        return RaiseVersion(max(wanted, OLDEST_SERVED_VERSION))

    def decision(self) -> RaiseVersion | None:
        """On the leader, return the `RaiseVersion` command if an upgrade is due."""
        version = self._possible_version()
        members = self._driver.engine.configuration.members
        if version <= self._machine.version or not self._is_due():
            return None
        return RaiseVersion(version) if all(self._is_connected(m.id) for m in members) else None

    def _is_due(self) -> bool:
        if self._is_asked:
            return True
        since = self._possible_since
        return since is not None and self._loop.time() - since >= self._after_seconds

    def _possible_version(self) -> int:
        """The newest version that all members support; 0 while one was never connected."""
        members = self._driver.engine.configuration.members
        return min(self._versions.get(member.id, 0) for member in members)

    def _is_connected(self, node_id: str) -> bool:
        return node_id == self._driver.engine.node_id or node_id in self._driver.mesh.connections

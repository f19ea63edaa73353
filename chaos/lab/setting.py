"""The parameters of an experiment, as plain data: cluster size, timing and deliberate defects."""

from __future__ import annotations

from typing import NamedTuple

TEACHING_PACE = 10.0  # Slow enough to watch an election.


class Setting(NamedTuple):
    """A cluster and its workers, and how clients and operators behave."""

    nodes: int = 3
    workers: int = 2
    slots: int = 4  # Concurrent tasks per worker.
    lease_seconds: float = 3.0
    bug: str | None = None  # The bug to plant in every node; see `chaos/lab/bug_injection.py`.
    pace: float = 1.0  # A factor that slows down elections, heartbeats and stepping down.
    are_requests_keyed: bool = True  # Clients retry with the same idempotency key.
    is_operator_patient: bool = True  # In a rolling restart, the operator waits for each node.
    are_disks_kept: bool = True  # A restarted node still has its data directory.
    has_sagas: bool = False  # Workers also serve `saga_tasks.py`, and the checkers examine steps.

    @property
    def modules(self) -> tuple[str, ...]:
        """The handler modules of the workers. Without any, they serve the built-in task types."""
        both = "quorate.node.worker.builtin_tasks", "quorate.chaos.lab.saga_tasks"
        return both if self.has_sagas else ()

    def at_teaching_pace(self) -> Setting:
        """Return a copy in which elections and heartbeats take ten times as long."""
        return self._replace(pace=self.pace * TEACHING_PACE)


USUAL = Setting()

"""The parameters of an experiment, as plain data: cluster size, timing and deliberate defects."""

from __future__ import annotations

from typing import NamedTuple

from quorate.runtime.child_process import QUORATE

TEACHING_PACE = 10.0  # Slow enough to watch an election.
POISON = "poison"  # The task type that sets off some of the bugs in `bug_injection.py`.


class Setting(NamedTuple):
    """A cluster and its workers, and how clients and operators behave."""

    nodes: int = 3
    workers: int = 2
    slots: int = 4  # Concurrent tasks per worker.
    lease_seconds: float = 3.0
    bug: str | None = None  # The bug to plant in the nodes; see `chaos/lab/bug_injection.py`.
    pace: float = 1.0  # A factor that slows down elections, heartbeats and stepping down.
    are_requests_keyed: bool = True  # Clients retry with the same idempotency key.
    is_operator_patient: bool = True  # In a rolling restart, the operator waits for each node.
    are_disks_kept: bool = True  # A restarted node still has its data directory.
    has_sagas: bool = False  # Workers also serve `saga_tasks.py`, and the checkers examine steps.
    buggy_node: str | None = None  # The only node that has the bug. If None, all have it.
    is_cause_removed: bool = True  # The operator refuses the type that has made the nodes halt.
    is_restore_replacing: bool = True  # The operator gives `--replace` in a rescue.

    def program_of(self, node: str) -> tuple[str, ...]:
        """The module that *node* runs, and its first arguments."""
        if self.bug and self.buggy_node in (None, node):
            return "quorate.chaos.lab.bug_injection", self.bug
        return QUORATE

    @property
    def modules(self) -> tuple[str, ...]:
        """The handler modules of the workers. Without any, they serve the built-in task types."""
        both = "quorate.worker.builtin_tasks", "quorate.chaos.lab.saga_tasks"
        return both if self.has_sagas else ()

    def at_teaching_pace(self) -> Setting:
        """Return a copy in which elections and heartbeats take ten times as long."""
        return self._replace(pace=self.pace * TEACHING_PACE)


USUAL = Setting()

"""The records of overruns: runs that have timed out, but whose handlers may still be running.

This module changes no task and no limit: `overruns.py` does.
"""

from __future__ import annotations

from dataclasses import dataclass
from operator import attrgetter
from typing import TYPE_CHECKING

from quorate.cluster.state_machine.sorted_records import Ordered

if TYPE_CHECKING:
    from quorate.cluster.state_machine.records.tasks import SharedSpec


@dataclass(slots=True, eq=False)
class Overrun:
    """One overrun. It does not refer to its task, which may be removed first."""

    spec: SharedSpec
    token: int  # The token of the lease that has timed out.
    worker: int  # `Worker.number`.
    task_id: str
    key: str | None  # The task's ordering key.
    holds_retry: bool  # Whether the task's own next run must wait, even without a key.
    leased_at_ms: int  # Cluster time.
    until_ms: int  # The cluster time at which it ends, unless its worker reports it again.
    origin_tenant: str | None = None  # The task's `Extras.origin_tenant`.

    @property
    def tenant(self) -> str | None:
        """The tenant whose data the handler has."""
        return self.spec.tenant or self.origin_tenant


class Overruns:
    """All overruns."""

    __slots__ = ("by_deadline", "by_token", "by_worker")

    def __init__(self) -> None:
        self.by_token: dict[int, Overrun] = {}
        self.by_worker: dict[int, dict[int, Overrun]] = {}  # By worker number and token.
        self.by_deadline: Ordered[Overrun] = Ordered(attrgetter("until_ms", "token"))

    def add(self, overrun: Overrun) -> None:
        """Add a record."""
        self.by_token[overrun.token] = overrun
        self.by_worker.setdefault(overrun.worker, {})[overrun.token] = overrun
        self.by_deadline.add(overrun)

    def remove(self, overrun: Overrun) -> None:
        """Remove a record."""
        del self.by_token[overrun.token]
        del self.by_worker[overrun.worker][overrun.token]
        if not self.by_worker[overrun.worker]:
            del self.by_worker[overrun.worker]
        self.by_deadline.remove(overrun)

    def extend(self, overrun: Overrun, until_ms: int) -> None:
        """Move the deadline of a record."""
        self.by_deadline.remove(overrun)
        overrun.until_ms = until_ms
        self.by_deadline.add(overrun)

    def of_worker(self, number: int) -> list[Overrun]:
        """The overruns of a worker, in the order of their tokens."""
        by_token = self.by_worker.get(number, {})
        return [by_token[token] for token in sorted(by_token)]

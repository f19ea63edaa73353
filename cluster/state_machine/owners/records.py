"""The owners of a limit, a queue's settings or a schedule: the modules whose code declares it.

A change that names no owners leaves them as they are, so operators can change settings by hand.
An item loses its owners when it is deleted. `owners/` has the rest of this feature.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from quorate.base.values.rule_versions import OWNERS_FROM
from quorate.cluster.state_machine.commands import Refusal, Refused, too_early
from quorate.cluster.state_machine.model import LOST
from quorate.cluster.state_machine.records.workers import Worker

OWNERS_MAX: Final = 100  # How many owners one item may have.
_NAMED_MAX: Final = 3  # How many owners an event names.

Owners = tuple[str, ...]  # In a record, they are sorted and distinct.
Digests = tuple[tuple[str, str], ...]  # Items, such as `limit crm`, each with its digest.
Version = tuple[str, Digests]  # An owner, and what it declares.


class InForce(NamedTuple):
    """The state of one owner's declarations: see `in_force.py`."""

    workers: tuple[str, ...]  # Those that have them, oldest first. Some may be gone.
    is_applied: bool


class Declarations:
    """What the cluster knows about the declarations in its workers' code."""

    __slots__ = ("in_force", "problems", "reset_queues")

    def __init__(self) -> None:
        self.in_force: dict[Version, InForce] = {}
        self.problems: dict[str, str] = {}  # By worker. Some may be gone.
        self.reset_queues: dict[str, None] = {}  # The last queues that have lost their settings.


def live(workers: Mapping[str, Worker], ids: Iterable[str]) -> tuple[str, ...]:
    """The *ids* of the workers whose sessions have not ended."""
    return tuple([id_ for id_ in ids if id_ in workers and workers[id_].status is not LOST])


def fenced(workers: Mapping[str, Worker], worker_id: str | None) -> Refused | None:
    """Refuse the change of a worker that has gone, because another may have taken its turn."""
    if worker_id is None or live(workers, (worker_id,)):
        return None
    return Refused(Refusal.WORKER_LOST, f"the session of worker {worker_id} has ended")


def claim(
    current: Owners, claimed: Owners, *, item: str, is_change: bool, version: int
) -> Owners | Refused:
    """The owners of *item* after a command that sets it in the name of *claimed*.

    An item without owners is adopted. Others may join its owners, but not change it.
    """
    if not claimed:
        return current
    if version < OWNERS_FROM:
        return too_early(version, "an owner", OWNERS_FROM)
    if is_change and current and not any(owner in current for owner in claimed):
        return Refused(
            Refusal.OWNED_BY_OTHERS,
            f"{item} belongs to {', '.join(current)}, and has other settings there",
        )
    owners = tuple(sorted(dict.fromkeys((*current, *claimed))))
    if len(owners) > OWNERS_MAX:
        return Refused(
            Refusal.TOO_LARGE, f"{item} would have {len(owners)} owners, the limit is {OWNERS_MAX}"
        )
    return owners


def described(item: str, owners: Owners) -> str:
    """The text of the event `owners_changed`."""
    others = f" and {len(owners) - _NAMED_MAX} more" if len(owners) > _NAMED_MAX else ""
    return f"{item} belongs to {', '.join(owners[:_NAMED_MAX])}{others}"

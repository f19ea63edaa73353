"""The roles of tokens. A caller needs one of the roles that the requested route lists."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Any


class Role(StrEnum):
    """What a token allows."""

    MONITOR = "monitor"  # See states, numbers and names, but no content: see `harmless.py`.
    READ = "read"  # See tasks, queues, workers, nodes, events and metrics.
    SUBMIT = "submit"  # Submit tasks; get, follow or cancel a task by its id.
    WORK = "work"  # Run tasks as a worker.
    STORE = "store"  # Read and write the keys of the store.
    TOPICS = "topics"  # Publish and subscribe.
    OPERATE = "operate"  # Change tasks, queues, schedules, limits and workers.
    ADMIN = "admin"  # Add and remove nodes, and upgrade the cluster.


Roles = tuple[Role, ...]

READ: Roles = (Role.READ,)
MONITOR: Roles = (Role.READ, Role.MONITOR)  # For routes that are of use without their content.
SUBMIT: Roles = (Role.SUBMIT,)
WORK: Roles = (Role.WORK,)
STORE: Roles = (Role.STORE,)
TOPICS: Roles = (Role.TOPICS,)
OPERATE: Roles = (Role.OPERATE,)
ADMIN: Roles = (Role.ADMIN,)
ALL: Roles = tuple(Role)
OPEN: Roles = ()  # For routes that need no token.

_INCLUDED = {Role.OPERATE: (Role.READ, Role.STORE, Role.TOPICS), Role.ADMIN: ALL}


def with_included(roles: Iterable[Role]) -> frozenset[Role]:
    """Return *roles* plus the roles that they imply: for example, `operate` implies `read`."""
    return frozenset(implied for role in roles for implied in (role, *_INCLUDED.get(role, ())))


def queues_with(access: Mapping[str, Any], role: Role) -> tuple[str, ...] | None:
    """The patterns of the queues in which a token has *role*, from `GET /access`. None means all.

    If it has the role nowhere, these are all its queues, and the node's refusal names the role.
    """
    grants = [grant for grant in access.get("grants", ()) if role in with_included(grant["roles"])]
    lists = [grant["queues"] for grant in grants or [access]]
    return None if None in lists else tuple(queue for queues in lists for queue in queues)

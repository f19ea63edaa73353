"""The settings that an operator gives to all nodes of a cluster alike.

They must stay out of the replicated state, so that a cluster that is restored from another's backup
does not inherit them. `quorate doctor` compares them.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from quorate.cluster.state_machine.queue_patterns import matches
from quorate.gateway.access.callers import Caller
from quorate.gateway.access.roles import Role


class SharedSettings(NamedTuple):
    """Each field is an option of `quorate node`."""

    cluster_name: str | None = None
    monitor_meta: tuple[str, ...] = ()  # The keys of `meta` that the role `monitor` may see.
    monitor_steps: tuple[str, ...] = ()  # Patterns of the types whose step names it may see.
    audit_reads_by: tuple[str, ...] = ()  # Patterns of the callers whose reads are recorded.

    def shows_steps(self, task_type: str) -> bool:
        """Whether the role `monitor` may see the names of this type's steps."""
        return matches(self.monitor_steps, task_type)

    def records_reads(self, caller: Caller, listed: Iterable[str] = ()) -> bool:
        """Whether the audit trail records the content that *caller* reads.

        The pattern `*` matches only callers with the role `read`, which leaves out programs that
        only submit or work. If the response is a list of tasks, *listed* has their queues: a
        monitor may have the role `read` in some of them.
        """
        is_reader = Role.READ in caller.roles
        patterns = tuple(pattern for pattern in self.audit_reads_by if is_reader or pattern != "*")
        has_content = caller.sees_content or any(map(caller.may_read, listed))
        if not has_content:
            return False
        if not caller.plain_name:  # Only a token from an OpenID Connect issuer has one.
            return matches(patterns, caller.name)
        # An operator does not know how the provider capitalizes an address.
        folded = tuple(pattern.casefold() for pattern in patterns)
        return any(matches(folded, name.casefold()) for name in (caller.name, caller.plain_name))


DEFAULT_SHARED = SharedSettings()

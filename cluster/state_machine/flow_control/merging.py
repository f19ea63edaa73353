"""Merges a change into the stored settings of a queue or a limit.

The state machine does this, so that two simultaneous changes do not undo each other.
"""

from __future__ import annotations

from quorate.base.values.constants import TENANTS_WEIGHTED_MAX
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.flow_control.commands import SetLimit, SetQueue
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings


def of_queue(command: SetQueue, stored: QueueSettings) -> QueueSettings | Refused:
    """The new settings of a queue. If it keeps its tenants' weights, the command's are added."""
    settings = command.settings._replace(**{name: getattr(stored, name) for name in command.kept})
    if "tenant_weights" not in command.kept:
        return settings
    merged = dict(stored.tenant_weights + command.settings.tenant_weights)
    weights = tuple(sorted(item for item in merged.items() if item[1] != 1))
    if len(weights) > TENANTS_WEIGHTED_MAX:
        detail = f"tenant_weights: at most {TENANTS_WEIGHTED_MAX} tenants can have a weight"
        return Refused(Refusal.SETTINGS_INVALID, detail)
    return settings._replace(tenant_weights=weights)


def of_limit(command: SetLimit, stored: LimitSettings) -> LimitSettings | Refused:
    """The new settings of a limit."""
    settings = command.settings._replace(**{name: getattr(stored, name) for name in command.kept})
    if command.kept and settings.concurrency is None and settings.rate is None:
        return Refused(Refusal.SETTINGS_INVALID, "concurrency: give concurrency, rate, or both")
    return settings

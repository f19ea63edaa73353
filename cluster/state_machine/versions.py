"""Switches to a later version of the rules. `rule_versions.py` says what each version changes.

The leader raises the version (`cluster/replication/upgrade.py`). In a new cluster, or one with old
rules, it does so immediately. After a rolling upgrade, it does so on an operator's request or after
an hour. Until then, nodes can be rolled back to the previous release.
"""

from __future__ import annotations

from quorate.base.values.rule_versions import (
    FORGOTTEN_FROM,
    HALVING_FROM,
    MISSING_LIMITS_FROM,
    ONE_ORDER_FROM,
    REOPENING_FROM,
    STATISTICS_FROM,
)
from quorate.cluster.state_machine.archiving import protection
from quorate.cluster.state_machine.commands import Noted, RaiseVersion
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.flow_control import changes, usage
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import all_queues
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.statistics import sampling
from quorate.cluster.state_machine.tasks import forgetting, suspects


@handles(RaiseVersion, code=22, since=1, traffic=UPKEEP, scope=all_queues, describe=all_fields)
def raise_version(state: State, command: RaiseVersion) -> Noted:
    """Switch to a later state machine version. The version never goes down."""
    if command.version <= state.machine_version:
        return Noted(is_news=False)
    if state.machine_version < HALVING_FROM <= command.version:
        suspects.adopt(state)
    before, state.machine_version = state.machine_version, command.version
    state.ready.version = command.version
    if before < REOPENING_FROM <= command.version:
        changes.recount_tenants(state)
    if before < ONE_ORDER_FROM <= command.version:
        usage.open_due(state)
        state.groups.mark_groups(state.groups.by_profile.values())
    if before < MISSING_LIMITS_FROM <= command.version:
        changes.hold_for_missing(state)
    if before < STATISTICS_FROM <= command.version:
        sampling.advance(state)
    if before < FORGOTTEN_FROM <= command.version:
        forgetting.begin(state)
    protection.begin(state)
    return Noted(is_news=True)

"""Invariants that hold between any two commands. Each part checks its own. For tests only.

They also specify how all derived data, such as counters and indexes, is computed from the tasks and
workers.
"""

from __future__ import annotations

from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.memory import quota


def check(machine: StateMachine) -> list[str]:
    """Return a message for each violated invariant, or an empty list if all invariants hold."""
    state = machine.state
    used = quota.bytes_used(state)
    violations: list[str] = []
    if state.bytes_used != used:
        violations.append(f"bytes_used is {state.bytes_used}, expected {used}")
    for part in state.parts:
        if part.check is not None:
            violations += part.check(state)
    return violations

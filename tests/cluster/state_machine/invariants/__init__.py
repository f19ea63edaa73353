"""The invariants of the state machine, which hold between any two commands.

Each is checked by a full scan. They also specify how all derived data, such as counters and
indexes, is computed from the tasks and workers.
"""

from quorate.cluster.state_machine.machine import StateMachine
from tests.cluster.state_machine.invariants import (
    archive,
    disk,
    events,
    flow_control,
    keys,
    memory,
    operations,
    owners,
    protection,
    queues,
    schedules,
    steps,
    store,
    tasks,
    waiting_tasks,
    workers,
)

# Each takes the state, and yields a message for each violated invariant.
CHECKS = (
    queues.check,
    flow_control.check,
    schedules.check,
    steps.check_holds,
    tasks.check,
    events.check,
    workers.check,
    workers.check_held_back,
    archive.check,
    store.check,
    operations.check,
    keys.check_idempotent,
    keys.check_unique,
    waiting_tasks.check,
    owners.check,
    flow_control.check_pauses,
    tasks.check_output,
    steps.check,
    disk.check,
    tasks.check_notifying,
    operations.check_held,
    keys.check_debounced,
    steps.check_children,
    protection.check,
)


def check(machine: StateMachine) -> list[str]:
    """Return a message for each violated invariant, or an empty list if all invariants hold."""
    state = machine.state
    used = memory.bytes_used(state)
    violations = []
    if state.bytes_used != used:
        violations.append(f"bytes_used is {state.bytes_used}, expected {used}")
    for each in CHECKS:
        violations += each(state)
    return violations

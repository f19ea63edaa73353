"""The exceptions of a task's failed attempts, as their workers described them.

The state machine does not read the descriptions. They only help people to debug, so they are not
stored when memory is short. A task keeps only the exceptions of its newest attempts.
"""

from __future__ import annotations

from quorate.base.values import payloads
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.records import disk_use, sizes
from quorate.cluster.state_machine.records.tasks import TaskRun
from quorate.cluster.state_machine.state import State

ATTEMPTS_MAX = 10


def keep(state: State, run: TaskRun, lease_token: int, description: bytes) -> None:
    """Keep the exception of the current attempt.

    One attempt can have several runs, because a failed start does not count as an attempt. Only the
    exception of the latest run is kept.
    """
    attempt = run.attempts + 1
    # Each exception begins with the number of its attempt: see `KeptException`.
    others = tuple([kept for kept in run.exceptions if kept[0] != attempt])
    earlier = others[-(ATTEMPTS_MAX - 1) :]  # Leave a place for the new one.
    grown = sizes.EXCEPTION_BYTES + sizes.new_blob_bytes(description, state.machine_version)
    grown += sizes.exceptions_bytes(earlier) - sizes.exceptions_bytes(run.exceptions)
    before = disk_use.exceptions_bytes(run.exceptions)
    stored = disk_use.exceptions_bytes(earlier) + payloads.new_stored_size(description) - before
    if quota.is_left_for_details(state, grown, stored):
        state.bytes_used += grown
        newest = attempt, lease_token, state.store(description), run.code_version
        run.exceptions = (*earlier, newest)
        state.disk.bytes_used += disk_use.exceptions_bytes(run.exceptions) - before


def forget(state: State, run: TaskRun) -> None:
    """Remove all exceptions."""
    state.bytes_used -= sizes.exceptions_bytes(run.exceptions)
    state.disk.bytes_used -= disk_use.exceptions_bytes(run.exceptions)
    run.exceptions = ()

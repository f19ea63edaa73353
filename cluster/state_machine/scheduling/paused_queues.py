"""Pausing queues: the tasks of a paused queue wait until it is resumed."""

from __future__ import annotations

from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scheduling.commands import PauseChanged, PauseQueue, ResumeQueue
from quorate.cluster.state_machine.scope import of_queue
from quorate.cluster.state_machine.state import State

# The number of paused queues is limited, because each takes memory even if it has no tasks.
PAUSED_MAX = 10_000


@handles(PauseQueue, code=15, since=1, traffic=UPKEEP, scope=of_queue, describe=all_fields)
def pause(state: State, command: PauseQueue) -> PauseChanged | Refused:
    """Stop leasing the queue's tasks. Running tasks continue.

    Refused: QUEUES_FULL when too many queues are paused.
    """
    tables = state.open_tables()
    queue = tables.queues.by_name.get(command.queue)
    if queue is not None and queue.is_paused:
        return PauseChanged(queue.name, is_paused=True, is_duplicate=True)
    if tables.queues.paused >= PAUSED_MAX:
        return Refused(
            Refusal.QUEUES_FULL,
            f"{PAUSED_MAX} queues are paused, which is the limit: resume some",
            ("paused_full", PAUSED_MAX),
        )

    queue = tables.queues.open(command.queue)
    tables.queues.set_paused(queue, is_paused=True)
    state.ready.set_paused(queue.name, is_paused=True)
    state.emit_cluster_event("queue_paused", queue=queue.name)
    return PauseChanged(queue.name, is_paused=True, is_duplicate=False)


@handles(ResumeQueue, code=16, since=1, traffic=UPKEEP, scope=of_queue, describe=all_fields)
def resume(state: State, command: ResumeQueue) -> PauseChanged | Refused:
    """Allow the queue's tasks to be leased again, and lease them now if workers have free slots."""
    queues = state.tables.queues
    queue = queues.by_name.get(command.queue)
    if queue is None or not queue.is_paused:
        return PauseChanged(command.queue, is_paused=False, is_duplicate=True)

    queues.set_paused(queue, is_paused=False)
    state.ready.set_paused(queue.name, is_paused=False)
    state.groups.mark_groups(state.groups.by_queue.get(queue.name, ()))
    state.emit_cluster_event("queue_resumed", queue=queue.name)
    queues.close_if_idle(queue)
    return PauseChanged(command.queue, is_paused=False, is_duplicate=False)

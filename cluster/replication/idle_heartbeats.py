"""Lets the heartbeats of idle workers share log entries.

Each entry costs every node a sync and a round of messages, and heartbeats seldom arrive together.
So a node collects *routine* heartbeats and proposes them in rounds, a few times a second. A
heartbeat is routine if it arrives on time and only extends the session of a worker without leases.

These heartbeats still go through the log before the worker gets its reply. So the reply has the
usual guarantee, a new leader knows all that the old one knew, and rounds stay local to this node.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace

from quorate.cluster.replication.status import View
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.records.workers import Worker
from quorate.cluster.state_machine.scheduling.commands import Heartbeat

ROUNDS_PER_INTERVAL = 20  # The number of rounds in one heartbeat interval of the workers.
ROUND_SECONDS_MAX = 0.25


class IdleHeartbeats:
    """The heartbeats that wait on this node for the next round."""

    def __init__(self, machine: StateMachine, view: View) -> None:
        self._machine = machine
        self._view = view
        self._loop = asyncio.get_running_loop()
        self._next_round_at = 0.0
        self._round: asyncio.Event | None = None  # None if no heartbeat waits.

    async def wait_for_round(self, heartbeat: Heartbeat) -> Heartbeat:
        """Return the command to propose. If *heartbeat* is routine, wait for the next round."""
        if not self._is_routine(heartbeat):
            return heartbeat
        if self._round is None:
            if self._loop.time() >= self._next_round_at:
                self._begin_round()
                return heartbeat
            self._round = asyncio.Event()
            self._loop.call_at(self._next_round_at, self._begin_round)
        await self._round.wait()
        # The worker may have got a task meanwhile, so its empty list of leases is out of date.
        return replace(heartbeat, names_leases=False)

    def _begin_round(self) -> None:
        seconds = self._machine.heartbeat_ms / 1000 / ROUNDS_PER_INTERVAL
        self._next_round_at = self._loop.time() + min(seconds, ROUND_SECONDS_MAX)
        if self._round is not None:
            self._round.set()
            self._round = None

    def _is_routine(self, heartbeat: Heartbeat) -> bool:
        worker = self._machine.state.tables.workers.get(heartbeat.worker_id)
        if worker is None:
            return False
        return self._is_punctual(worker) and not self._has_changes(worker, heartbeat)

    def _is_punctual(self, worker: Worker) -> bool:
        """Whether the heartbeat is on time. A late one is urgent; an early one may be awaited."""
        state = self._machine.state
        now_ms = self._view.cluster_now_ms() + 1000 * self._view.staleness_seconds()
        silence_ms = now_ms - (worker.deadline_ms - state.lease_ms)
        return 0.5 * state.heartbeat_ms <= silence_ms <= 1.25 * state.heartbeat_ms

    def _has_changes(self, worker: Worker, heartbeat: Heartbeat) -> bool:
        """Whether *heartbeat* does more than extend a session without leases."""
        overruns = self._machine.state.flow.overruns.of_worker(worker.number)
        if worker.leases or heartbeat.lease_tokens or overruns or worker.is_silent:
            return True
        return (worker.node, worker.blocked_slots) != (heartbeat.node, heartbeat.blocked_slots)

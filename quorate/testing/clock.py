"""The time of a test's cluster, which skips forward from one deadline to the next.

Wall time jumps, as after a sleep of the host. Cluster time does not, so no lease expires and no run
times out. Rate limits count in cluster time, so their state is moved back instead. That bypasses
the log, which is safe only because the cluster has one node and never restarts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from quorate.cluster.replica import Replica
from quorate.cluster.state_machine.commands import Tick
from quorate.cluster.state_machine.flow_control import usage
from quorate.cluster.state_machine.model import PENDING, due_ms
from quorate.cluster.state_machine.records.limiters import _STEPS_PER_MS, Limiter
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.scheduling import batches
from quorate.cluster.state_machine.state import State
from quorate.testing.memory_host import MemoryHost


class Clock:
    """Reads and moves wall time. Use it on the node's event loop."""

    def __init__(self, replica: Replica, host: MemoryHost) -> None:
        self._replica = replica
        self._machine = replica.machine
        self._host = host

    async def tick(self) -> int:
        """Let the cluster carry out what is due, and return the wall time in milliseconds."""
        await self._replica.propose(Tick())
        return self._machine.wall_time_ms

    @property
    def is_anything_due(self) -> bool:
        """Whether the last log entry has left work that was due."""
        machine = self._machine
        cluster_ms, wall_ms = machine.next_deadline()
        return (cluster_ms is not None and cluster_ms <= machine.cluster_time_ms) or (
            wall_ms is not None and wall_ms <= machine.wall_time_ms
        )

    def next_retry_ms(self, retried: Iterable[Task]) -> int | None:
        """The earliest wall time at which one of the tasks may run again, or a batch is due."""
        waits = [end_ms for task in retried for end_ms in self._waits_of(task)]
        return min(filter(None, [*waits, batches.next_ms(self._machine.state)]), default=None)

    async def skip_towards(
        self,
        until_ms: int,
        on_skip: Callable[[int], None] = lambda _ms: None,
        *,
        may_skip: Callable[[], bool] = lambda: True,
    ) -> bool:
        """Skip to the next deadline, but not beyond *until_ms*. Returns False once that is reached.

        Real time also passes, so a task may start at any moment, even in this method's own tick.
        *may_skip* is therefore asked just before the skip. *on_skip* gets the skipped milliseconds,
        before any timer runs.
        """
        now_ms = await self.tick()
        if now_ms >= until_ms:
            return False
        state = self._machine.state
        deadlines = (self._machine.next_deadline().wall_ms, self._opens_ms(state.flow.timers.first))
        duration_ms = min([until_ms, *(at_ms for at_ms in deadlines if at_ms is not None)]) - now_ms
        if duration_ms > 0 and may_skip():
            on_skip(duration_ms)
            self._host.skip(duration_ms)
            self._replica.skip_wall_time(duration_ms)
            for limiter in list(_limiters(state)):
                limiter.free_from = max(0, limiter.free_from - duration_ms * _STEPS_PER_MS)
                limiter.line_until = max(0, limiter.line_until - duration_ms * _STEPS_PER_MS)
                usage.reopen(state, limiter)
        return True

    def _waits_of(self, task: Task) -> Iterator[int]:
        if (steps := steps_of(task)) is not None:
            for step in steps.open_steps():
                # A first attempt that waits for a limit is no retry.
                if step.attempts and step.order > 0 and step.attempts.ended_ms:
                    yield due_ms(step.order)
        if task.run is not None and task.run.retry_at_ms is not None:
            yield task.run.retry_at_ms
        elif task.status is PENDING:
            for limiter, _units in self._machine.state.flow.limiters_of(task.spec):
                ends = (self._opens_ms(limiter), limiter.paused_until_ms)
                yield from (end_ms for end_ms in ends if end_ms is not None)

    def _opens_ms(self, limiter: Limiter | None) -> int | None:
        """The wall time at which the timer of *limiter* is due."""
        if limiter is None or limiter.timer is None:
            return None
        return limiter.timer[0] - self._machine.cluster_time_ms + self._machine.wall_time_ms


def _limiters(state: State) -> Iterator[Limiter]:
    for limit in state.flow.listing:
        yield from limit.limiters.values()
    for queue in state.tables.queues:
        if queue.limiter is not None:
            yield queue.limiter
        yield from (queue.tenant_limiters or {}).values()

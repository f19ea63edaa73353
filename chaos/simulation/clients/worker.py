"""Simulated workers: each is connected to one node, takes tasks, and completes or fails them."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

from quorate.base.values.new_task import TypeOptions
from quorate.base.values.rule_versions import (
    NEWEST_VERSION,
    OLDEST_SERVED_VERSION,
)
from quorate.base.values.step_values import FIRST_REPLAY, newest_replay
from quorate.chaos.simulation.clients.clients import (
    DEADLY,
    LIMITS,
    LONG_DEADLY,
    QUEUES,
    TYPES,
    Client,
)
from quorate.chaos.simulation.history import Attempt, Outcome
from quorate.chaos.simulation.hosts.clock import seeded_rng
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.model import Lease
from quorate.cluster.state_machine.scheduling.commands import (
    Heartbeat,
    Leave,
    Offer,
    Register,
    Renewed,
    SetTypeOptions,
)
from quorate.cluster.state_machine.scheduling.queries import WorkerLeases
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Release, Report

# How many tasks a worker prefetches beyond its slots. The worker asks for prefetching only in every
# second `Offer` command (its request for tasks).
PREFETCH = 2
# The probability that a worker simulates a deployment of new code before it asks for tasks.
DEPLOY_CHANCE = 0.1
LONG_SECONDS = 70.0  # How long a long task runs: longer than a worker is reserved for one task.
EARLY_SECONDS = 20.0  # For this long after its start, a long task crashes beside any other.
ERROR_FIELD = "fails_with"  # If a task's data has this field, each attempt fails with its value.
OVERRUN_SECONDS = 6.0  # How long a handler runs that ignores its timeout.
ADVANCES = 6  # How many different checkpoints a deadly task may save.
EXCEPTION_BYTES_MAX = 32 << 10  # As in the API.
IN_PROCESSES = 0.15  # The share of sessions that claim to run their handlers in child processes.


class Worker(Client):
    """Registers and runs the tasks leased to it. If it is declared lost, it registers again."""

    slots = 3
    runs_steps = False
    takes_large = False
    replay = FIRST_REPLAY
    code = "v"  # The start of its `code_version`.
    beat: Callable[[], Awaitable[Attempt]]  # Sends a heartbeat while tasks run.
    _sessions = 0
    # The runs that continue while the worker does other work, with the times at which they end.
    _running_until: dict[Lease, float]

    async def run(self) -> None:
        while True:
            self._sessions += 1
            await self._session(f"{self.name}-{self._sessions}", self.pick())

    async def _session(self, worker_id: str, home: SimulatedNode) -> None:
        # A separate generator, so that this choice does not shift the worker's other random draws.
        in_processes = seeded_rng(0, worker_id).random() < IN_PROCESSES
        register = Register(
            worker_id,
            name="",  # `_register` puts the attempt's tag here.
            queues=QUEUES,
            types=(),
            tags=(worker_id,) if self.plan.is_crowded else (),
            slots=self.slots,
            node=home.name,
            code_version=f"{self.code}{self._sessions}",
            has_child_processes=in_processes,
            runs_steps=self.runs_steps,
            takes_large=self.takes_large,
            replay=self._usable_replay(),
            reports_starts=self._sessions % 3 > 0,
        )
        if not await self._register(register, home):
            return
        epoch = 0
        self._running_until = {}
        while True:
            if (replay := self._usable_replay()) != register.replay:
                register = replace(register, replay=replay)  # The cluster has been upgraded.
                await self._register(register, home)
            if self.rng.random() < DEPLOY_CHANCE:
                await self._set_options()
            epoch += 1
            offered = await self.write_until_known(partial(self._offer, worker_id, epoch))
            if _has_lost_session(offered):
                return
            await self._pause()
            leases = await self._startable(register, await self._leases(worker_id), home)
            self.beat = partial(self._heartbeat, worker_id, leases, home)
            if not await self._work(leases):
                return  # A task has killed the worker, which abandons all its tasks and restarts.
            heartbeat = await self._heartbeat(worker_id, leases, home)
            if _has_lost_session(heartbeat):
                return
            if isinstance(heartbeat.value, Renewed) and heartbeat.value.drain:
                await self.propose(Leave(worker_id))
                return
            if heartbeat.outcome is not Outcome.OK:
                home = self.pick()  # The worker connects to another node.

    def _usable_replay(self) -> int:
        """The newest version of replays that both the worker and the cluster's rules have."""
        rules = NEWEST_VERSION if self.has_version(NEWEST_VERSION) else OLDEST_SERVED_VERSION
        return min(self.replay, newest_replay(rules))

    async def _register(self, command: Register, home: SimulatedNode) -> bool:
        joined = await self.write_until_known(lambda tag: replace(command, name=tag), node=home)
        return joined.outcome is Outcome.OK and not isinstance(joined.value, Refused)

    async def _pause(self) -> None:
        """Sleep between two rounds: for a fixed time during a long task, to keep its lease."""
        if any(lease.type == LONG_DEADLY for lease in self._running_until):
            await asyncio.sleep(self.plan.pause_seconds)
        else:
            await self.rest(self.plan.pause_seconds)

    async def _work(self, leases: tuple[Lease, ...]) -> bool:
        """Run new tasks, and end the runs whose time is over. False if a task kills the worker."""
        running = {lease.token for lease in self._running_until}
        for lease in leases:
            if lease.type == DEADLY:
                await self._save_checkpoint(lease)
                return False
            if lease.token in running:
                continue
            if self._is_crowded(leases):
                return False
            if lease.type == LONG_DEADLY:
                self._running_until[lease] = self.world.now + LONG_SECONDS
            else:
                await self._finish(lease)
        for lease in [run for run, end in self._running_until.items() if end <= self.world.now]:
            if lease.type == LONG_DEADLY:
                return False
            del self._running_until[lease]
            await self._complete(lease)
        return True

    async def _save_checkpoint(self, lease: Lease) -> None:
        """Half of the deadly tasks advance in their first runs. The progress always changes."""
        advances = seeded_rng(0, lease.task_id).choice((0, ADVANCES))
        digest = bytes([min(lease.deliveries, advances)])
        report = partial(Report, lease.task_id, lease.token, checkpoint_digest=digest)
        await self.write(lambda tag: report(tag.encode()))

    def _is_crowded(self, leases: tuple[Lease, ...]) -> bool:
        """Whether a long task shares the worker with another task in its first seconds."""
        runs = self._running_until.items()
        ages = {run.token: self.world.now + LONG_SECONDS - end for run, end in runs}
        held = {lease.token: lease.type for lease in (*self._running_until, *leases)}
        return len(held) > 1 and any(
            type_ == LONG_DEADLY and ages.get(token, 0) < EARLY_SECONDS
            for token, type_ in held.items()
        )

    async def _set_options(self) -> None:
        """Set the options of the task types, as a worker does after a deployment."""
        options = tuple(TypeOptions(type_, self.rng.choice(QUEUES)) for type_ in TYPES)
        stated = options[self.rng.choice((0, 0, 0, 1)) :]  # Sometimes the first type has none.
        await self.propose(SetTypeOptions(TYPES, stated))

    async def _heartbeat(
        self, worker_id: str, leases: tuple[Lease, ...], home: SimulatedNode
    ) -> Attempt:
        """Send a heartbeat through the connected node."""
        tokens = tuple(dict.fromkeys(lease.token for lease in (*leases, *self._running_until)))
        return await self.write(lambda _tag: Heartbeat(worker_id, tokens, home.name), node=home)

    def _offer(self, worker_id: str, epoch: int, _tag: str) -> Offer:
        types = (*TYPES, DEADLY) if epoch % 2 else ()
        prefetch = tuple((type_, PREFETCH) for type_ in types)
        return Offer(worker_id, epoch, self.slots, is_standing=True, ahead=prefetch)

    async def _leases(self, worker_id: str) -> tuple[Lease, ...]:
        attempt = await self.read(WorkerLeases(worker_id))
        return attempt.value if attempt.outcome is Outcome.OK else ()

    async def _startable(
        self, session: Register, leases: tuple[Lease, ...], home: SimulatedNode
    ) -> tuple[Lease, ...]:
        """Report the starts that need it, and drop the leases whose start is not confirmed."""
        tokens = tuple(each.token for each in leases if each.is_at_most_once)
        if not (tokens and session.reports_starts):
            return leases
        starting = Heartbeat(session.worker_id, tokens, home.name, names_leases=False)
        reply = (await self.write(lambda _tag: starting, node=home)).value
        dropped = reply.lost if isinstance(reply, Renewed) else tokens
        return tuple(each for each in leases if each.token not in dropped)

    async def _finish(self, lease: Lease) -> None:
        """Run a task, and at random complete, fail, release or abandon it."""
        reports = self.rng.randrange(3) if self.plan.body_bytes else 0
        for _ in range(reports):
            await self.write(lambda tag: Report(lease.task_id, lease.token, self.body(tag)))
        if ERROR_FIELD.encode() in lease.payload:
            error = json.loads(lease.payload)[ERROR_FIELD]
            await self.write_until_known(
                lambda tag: Fail(lease.task_id, lease.token, f"{error}\n{tag}")
            )
            return
        # Some runs take longer than their lease, so that their results arrive late.
        await self.rest(self.rng.choice((0.05, 0.05, 0.05, 0.05, 2.0)))
        retry_share = self.plan.chosen_retries
        if retry_share and self.rng.random() < retry_share:
            await self._choose_retry(lease)
            return
        chance = self.rng.random()
        if chance < 0.1:
            if lease.timeout_ms is not None:
                self._running_until[lease] = self.world.now + OVERRUN_SECONDS
            return  # Report no result in time, so that the task's lease expires.
        if chance < 0.2:
            await self.write(lambda _tag: Release(lease.task_id, lease.token))
        elif chance < 0.35:
            started = self.rng.random() < 0.7
            await self.write_until_known(
                lambda tag: Fail(
                    lease.task_id,
                    lease.token,
                    self.body(tag).decode() if self.plan.maximizers else tag,
                    started=started,
                    exception=self.body(tag)[:EXCEPTION_BYTES_MAX],
                )
            )
        else:
            await self._complete(lease)

    async def _choose_retry(self, lease: Lease) -> None:
        """Ask for a retry. If the limit cannot be paused, ask again without the pause."""
        chosen = partial(
            Fail,
            lease.task_id,
            lease.token,
            retry_after_ms=self.rng.choice((None, 0, 700, 2_500)),
            counts=self.rng.random() < 0.3,
        )
        pause = self.rng.choice((None, LIMITS[0], *LIMITS))
        attempt = await self.write_until_known(partial(chosen, pause=pause))
        if isinstance(attempt.value, Refused) and pause is not None:
            await self.write_until_known(chosen)

    async def _complete(self, lease: Lease) -> None:
        await self.write_until_known(
            lambda tag: Complete(lease.task_id, lease.token, self.body(tag))
        )


def _has_lost_session(attempt: Attempt) -> bool:
    reply, reasons = attempt.value, (Refusal.WORKER_LOST, Refusal.WORKER_UNKNOWN)
    return isinstance(reply, Refused) and reply.refusal in reasons

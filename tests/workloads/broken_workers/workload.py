"""What the simulation runs for workers that are held back: a fleet, its tasks, and the checker."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import count
from typing import Any

from quorate.base.values.events import Event
from quorate.base.values.new_task import LEFT_OUT_BITS, Backoff, NewTask, Policy
from quorate.base.values.rule_versions import (
    LASTING_HOLDS_FROM,
    OLDEST_SERVED_VERSION,
    ONCE_TYPES_FROM,
)
from quorate.chaos.simulation.clients.clients import Client
from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.history import Outcome
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import HeldLease
from quorate.cluster.state_machine.scheduling.commands import Heartbeat, Leave, Offer, Register
from quorate.cluster.state_machine.scheduling.queries import HeldLeases
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Submit
from tests.workloads.broken_workers.last_attempts import LastAttempts
from tests.workloads.shapes import NO_COMMON_CLIENTS

IS_HELD = "a worker that fails what another completes is held back"
FEW_TASKS = "a worker that is held back gets only an occasional task"
ALIKE = "no worker is held back unless another one succeeds"
MENDED = "a worker is held back only until it succeeds"
LASTS = "a worker stays held back when the last sound one leaves"
ONCE = "a handler's one attempt holds for a task that states no attempts"

QUEUE = "fleet"
MAIL, BANK = "mail", "bank"  # The types, with which the ids begin. `BANK` fails on all workers.
SMS = "sms"  # It fails on all workers too. Only their handlers say that it has one attempt.
OPTIONS: dict[str, dict[str, Any]] = {
    MAIL: {"policy": Policy(max_attempts=1)},
    BANK: {"policy": Policy(max_attempts=2, backoff=Backoff(50, 50))},
    SMS: {"policy": Policy(backoff=Backoff(50, 50)), "left_out": LEFT_OUT_BITS["max_attempts"]},
}
MENDED_SECONDS = 7.0
SOUND_SECONDS = 12.0


class FleetUser(Client):
    """Submits more tasks than a sound worker can run."""

    async def run(self) -> None:
        for number in count():
            await asyncio.sleep(self.plan.pause_seconds)
            await self.write_until_known(partial(self._submission, number))

    def _submission(self, number: int, tag: str) -> Submit:
        new = partial(NewTask.of, queue=QUEUE, submitted_by=tag)
        types = enumerate((MAIL,) * 6 + (BANK,) * 2 + (SMS,))
        return Submit(
            tuple(
                new(f"{type_}-{number}-{at}", type_, b"", "text/plain", **OPTIONS[type_])
                for at, type_ in types
            )
        )


class SoundWorker(Client):
    """Completes all mails, and leaves after a while."""

    async def run(self) -> None:
        began = self.world.now
        while not self.has_version(OLDEST_SERVED_VERSION):
            await self.rest(0.1)
        for number in count():
            worker_id, home = f"{self.name}-{number}", self.pick()
            register = partial(Register, worker_id, queues=(QUEUE,), types=(), tags=(), slots=4)
            once_types = (SMS,) if self.has_version(ONCE_TYPES_FROM) else ()
            register = partial(register, node=home.name, once_types=once_types)
            await self.write_until_known(register, node=home)
            while await self._round(worker_id, home.name, self.world.now - began):
                if self._is_over(self.world.now - began):
                    await self.propose(Leave(worker_id))
                    return

    def _is_over(self, seconds: float) -> bool:
        return seconds > SOUND_SECONDS

    def _sends_mail(self, _seconds: float) -> bool:
        return True

    async def _round(self, worker_id: str, node: str, seconds: float) -> bool:
        """Run the leased tasks. Returns False if the session has ended."""
        await self.propose(Offer(worker_id, 1, 4, is_standing=True))
        beat = Heartbeat(worker_id, (), node, names_leases=False)
        if isinstance((await self.write(lambda _tag: beat)).value, Refused):
            return False
        await self.rest(0.1)
        held = await self.read(HeldLeases(worker_id))
        leases = held.value if held.outcome is Outcome.OK else ()
        await asyncio.gather(*(self._finish(lease, seconds) for lease in leases))
        return True

    async def _finish(self, lease: HeldLease, seconds: float) -> None:
        if lease.task_id.startswith(MAIL) and self._sends_mail(seconds):
            await self.write_until_known(
                lambda tag: Complete(lease.task_id, lease.token, tag.encode())
            )
        else:
            await self.write_until_known(lambda tag: Fail(lease.task_id, lease.token, tag))


class BrokenWorker(SoundWorker):
    """Fails all mails, and stays."""

    def _is_over(self, _seconds: float) -> bool:
        return False

    def _sends_mail(self, _seconds: float) -> bool:
        return False


class MendedWorker(SoundWorker):
    """Fails the mails at first."""

    def _sends_mail(self, seconds: float) -> bool:
        return seconds > MENDED_SECONDS


class HoldPromises:
    """Follows the outcomes of each worker and type in the fleet's queue."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._once: set[str] = set()  # The workers whose handlers give an SMS one attempt.
        self._failures: Counter[tuple[str, str]] = Counter()  # In a row, by worker and type.
        # By worker: the times at which others have completed mails since its tenth failure.
        self._elsewhere: dict[str, dict[str, list[int]]] = {}
        self._held: dict[str, int] = {}  # By worker: the time of the hold, or of its last mail.
        self._senders: set[str] = set()  # The connected workers that have completed a mail.
        self._leased_ms: dict[str, int] = {}

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check the events of one log entry."""
        sessions = (command for command, _ in replies if isinstance(command, Register))
        self._once |= {each.worker_id for each in sessions if each.once_types}
        held, holds_last = set(self._held), self._machine.version >= LASTING_HOLDS_FROM
        for event in events:
            worker = event.worker_id or ""
            if event.kind in ("worker_left", "worker_lost"):
                self._senders.discard(worker)
                for others in self._elsewhere.values():
                    others.pop(worker, None)
            elif event.queue == QUEUE and worker:
                yield from self._check_event(event, worker)
        if self._held and not (self._senders or holds_last):  # No run lasts for ten minutes.
            yield ALIKE, f"{sorted(self._held)} are held back, and no other worker is left"
        # A worker's own end, a success, or a failure of a sound worker may end a hold.
        if holds_last and not any(event.kind in ("completed", "failed") for event in events):
            workers = self._machine.state.tables.workers
            for worker in held - self._held.keys():
                if worker in workers and workers[worker].status == "active":
                    yield LASTS, f"{worker} was readmitted without a success"

    def _check_event(self, event: Event, worker: str) -> Iterator[Finding]:
        type_ = (event.task_id or "").partition("-")[0]
        if event.kind == "worker_held_back":
            self._held[worker] = event.time_ms
            if event.error != f"type {MAIL}" or self._failures[worker, MAIL] < 9:
                yield ALIKE, f"{worker} is held back from the {event.error}"
        elif event.kind == "worker_readmitted":
            self._held.pop(worker, None)
        elif event.kind == "leased" and type_ == MAIL:
            self._leased_ms[event.task_id or ""] = event.time_ms
            if worker in self._held:
                if (gap_ms := event.time_ms - self._held[worker]) < 1_000:
                    yield FEW_TASKS, f"{worker} got {event.task_id} after {gap_ms} ms"
                self._held[worker] = event.time_ms
        elif event.kind == "retrying" and type_ == SMS and worker in self._once:
            yield ONCE, f"{event.task_id} will run again"
        elif event.kind == "completed":
            yield from self._check_success(event, worker)
        elif event.kind == "failed" and type_ == MAIL:
            yield from self._check_failure(event, worker)

    def _check_success(self, event: Event, worker: str) -> Iterator[Finding]:
        if worker in self._held:
            yield MENDED, f"{worker} has completed {event.task_id}"
        del self._failures[worker, MAIL]
        self._elsewhere.pop(worker, None)
        self._senders.add(worker)
        for others in self._elsewhere.values():
            others.setdefault(worker, []).append(event.time_ms)

    def _check_failure(self, event: Event, worker: str) -> Iterator[Finding]:
        self._failures[worker, MAIL] += 1
        if self._failures[worker, MAIL] < 10:
            return
        began_ms = self._leased_ms.get(event.task_id or "", 0)
        for other, times in self._elsewhere.setdefault(worker, {}).items():
            if len(times) >= 10 and times[0] + 1_000 <= began_ms and worker not in self._held:
                yield IS_HELD, f"{worker} still fails, while {other} has completed {len(times)}"


BROKEN = WorkloadProfile(
    "some workers fail all tasks of a type, while nodes fail",
    (generators.kill, generators.change_leader),
    (5.0, 10.0),
    {
        "nodes": (3,),
        "seconds": (15.0,),
        **NO_COMMON_CLIENTS,
        "pause_seconds": (0.25,),
        "fleets": (1,),
    },
)
WORKLOAD = Workload(
    profiles={"broken-workers": BROKEN},
    knobs={"fleets": 0},
    clients=lambda plan: dict.fromkeys(
        (FleetUser, SoundWorker, BrokenWorker, MendedWorker), int(plan.knobs["fleets"])
    ),
    invariants=(HoldPromises, LastAttempts),
)

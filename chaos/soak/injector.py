"""Injects the faults of a soak's schedule. Each fault's target is chosen when the fault starts."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager

from quorate.chaos.lab.faults import NotInjected
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.observer import leader_of
from quorate.chaos.soak.schedule import SCOPES, PlannedFault, Role, Scope
from quorate.chaos.targets.target import (
    KernelUnsupported,
    NetworkLink,
    Unsupported,
    alone,
    apart,
    deaf,
    ring_of_majorities,
)

# How long a flapping link stays down or up. This is long enough for at least one ping between the
# nodes to be lost.
FLAP_SECONDS = 1.0
DELAY_SECONDS = 0.15  # The delay on a slow link; shorter than the election timeout.
BYTES_PER_SECOND = 20_000.0
LOSS = 0.2


class Injector:
    """Injects and heals faults according to a schedule. A process gets one fault at a time."""

    def __init__(self, lab: Lab) -> None:
        self._lab = lab
        self._reserved: set[str] = set()
        self.done: Counter[str] = Counter()
        # Kinds of faults that could not be injected, each with the reason.
        self.left_out: dict[str, str] = {}
        # Kinds of faults that failed because of the host's setup, not for lack of a kernel feature.
        self.withheld: set[str] = set()

    async def run(self, schedule: Sequence[PlannedFault], *, began: float) -> None:
        """Inject all faults; return when the last one is healed.

        If a fault takes longer than planned, the faults that must not overlap with it start later.
        """
        running: dict[Scope, asyncio.Task[None]] = {}
        async with asyncio.TaskGroup() as group:
            for planned in schedule:
                await asyncio.sleep(began + planned.at - self._lab.now())
                scope = SCOPES[planned.kind]
                conflicting = {scope, Scope.ALL} if scope is not Scope.ALL else {*Scope}
                if blockers := [running[other] for other in conflicting if other in running]:
                    await asyncio.wait(blockers)
                running[scope] = group.create_task(self._inject(planned))

    async def _inject(self, planned: PlannedFault) -> None:
        try:
            with self._reserve_victims(planned) as victims:
                if not victims:
                    self.left_out[planned.kind] = "there was no healthy process for this fault"
                    return
                await self._run_fault(planned, victims)
        except (Unsupported, NotInjected) as error:
            self.left_out[planned.kind] = str(error)
            if isinstance(error, Unsupported) and not isinstance(error, KernelUnsupported):
                self.withheld.add(planned.kind)
        else:
            self.done[planned.kind] += 1

    @contextmanager
    def _reserve_victims(self, planned: PlannedFault) -> Iterator[list[str]]:
        """Yield the fault's target processes, and keep other faults off them in this context."""
        chosen = self._choose(planned)
        # A fault that targets all processes need not reserve them, because no other fault runs at
        # the same time. The exception is the fault `ring of majorities`, but it affects only links.
        reserved = set() if planned.role is Role.EVERYONE else set(chosen)
        self._reserved |= reserved
        try:
            yield chosen
        finally:
            self._reserved -= reserved

    def _choose(self, planned: PlannedFault) -> list[str]:
        """The processes that the fault hits; empty if too few are healthy."""
        nodes, workers = self._lab.target.nodes, self._lab.target.workers
        if planned.role is Role.EVERYONE:
            return [*nodes] if planned.kind == "ring of majorities" else [*nodes, *workers]
        if planned.role is Role.MAJORITY:
            first = _pick(nodes, planned.pick)
            ordered = [first, *(node for node in nodes if node != first)]
            return ordered[: len(nodes) // 2 + 1]
        if planned.role is Role.WORKER:
            healthy = [name for name in workers if name not in self._reserved]
            return [_pick(healthy, planned.pick)] if healthy else []
        return self._choose_nodes(planned)

    def _choose_nodes(self, planned: PlannedFault) -> list[str]:
        """One node, with the planned role if possible. A `pair cut` also gets a second node."""
        nodes, views = self._lab.target.nodes, self._lab.observer.newest
        leader = leader_of(views)
        # Skip nodes that are still starting. They may have no traffic yet, so a fault might have no
        # effect on them.
        healthy = [name for name in nodes if name not in self._reserved and views[name] is not None]
        others = [name for name in healthy if name != leader]
        if planned.role is Role.LEADER and leader in healthy:
            first = leader
        elif others or healthy:
            first = _pick(others or healthy, planned.pick)
        else:
            return []
        if planned.kind != "pair cut":
            return [first]
        partners = [name for name in healthy if name != first]
        return [first, _pick(partners, planned.pick)] if partners else []

    async def _run_fault(self, planned: PlannedFault, victims: Sequence[str]) -> None:
        """Inject the fault, wait, and heal it."""
        lab, victim = self._lab, victims[0]
        match planned.kind.split()[-1]:  # The last word is the action, as in "worker killed".
            case "restarted":
                await lab.restart(victim, called=planned.kind)
            case "killed" if planned.role is Role.EVERYONE:
                async with lab.all_killed():
                    await asyncio.sleep(planned.seconds)
            case "killed" | "frozen" as what:
                fault = lab.killed if what == "killed" else lab.frozen
                async with AsyncExitStack() as stack:
                    for name in victims:
                        await stack.enter_async_context(fault(name, called=planned.kind))
                    await asyncio.sleep(planned.seconds)
            case "unplugged":
                async with lab.unplugged(victim):
                    await asyncio.sleep(planned.seconds)
            case _:
                target = "everyone" if planned.role is Role.EVERYONE else " and ".join(victims)
                links = self._links(planned, victims)
                async with lab.impaired(planned.kind, target, self._impair(planned.kind, links)):
                    await self._wait(planned, links)

    async def _impair(self, kind: str, links: Sequence[NetworkLink]) -> None:
        target = self._lab.target
        match kind:
            case "links reset":
                await target.reset(links)
            case "links slow":
                await target.slow(links, DELAY_SECONDS)
            case "links throttled":
                await target.throttle(links, BYTES_PER_SECOND)
            case "links lossy":
                await target.lose(links, LOSS)
            case _:
                await target.cut(links)

    async def _wait(self, planned: PlannedFault, links: Sequence[NetworkLink]) -> None:
        """Wait for the fault's duration. If the fault is `flapping`, keep healing and cutting."""
        if planned.kind != "flapping":
            await asyncio.sleep(planned.seconds)
            return
        # The links are cut already. Leave time for a last period in which they stay cut.
        cycles = int(planned.seconds / (2 * FLAP_SECONDS) - 0.5)
        for _ in range(cycles):
            await asyncio.sleep(FLAP_SECONDS)
            await self._lab.target.mend()
            await asyncio.sleep(FLAP_SECONDS)
            await self._lab.target.cut(links)
        await asyncio.sleep(FLAP_SECONDS)

    def _links(self, planned: PlannedFault, victims: Sequence[str]) -> tuple[NetworkLink, ...]:
        nodes, node = self._lab.target.nodes, victims[0]
        if planned.kind == "ring of majorities":
            return ring_of_majorities(nodes)
        if planned.kind == "deaf":
            return deaf(node, nodes)
        if planned.kind == "mute":
            return tuple((target, source) for source, target in deaf(node, nodes))
        if planned.kind == "pair cut":
            return apart([node], [victims[1]])
        return alone(node, nodes)


def _pick(names: Sequence[str], share: float) -> str:
    return names[min(int(share * len(names)), len(names) - 1)]

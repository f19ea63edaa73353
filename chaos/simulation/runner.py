"""Runs the simulation for one seed.

A run injects faults, heals them, and then checks that the cluster serves requests and that all
nodes reach the same state.

Invariants are checked all the time; the first violation ends the run. A run without a violation is
then given to the checkers of real runs, so that their false alarms can be reproduced from a seed.
"""

from __future__ import annotations

import gc
import logging
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from typing import Any

from quorate.base.values.new_task import NewTask
from quorate.chaos.checkers import Evidence, check
from quorate.chaos.checkers.verdicts import Status
from quorate.chaos.simulation.bugs.catalogue import plant
from quorate.chaos.simulation.clients.clients import Client, Reader, Submitter
from quorate.chaos.simulation.clients.queue_admin import Steward
from quorate.chaos.simulation.clients.worker import Worker
from quorate.chaos.simulation.evidence import evidence_of
from quorate.chaos.simulation.history import History, Outcome, RequestKind
from quorate.chaos.simulation.hosts.clock import World, seeded_rng
from quorate.chaos.simulation.hosts.cluster import Cluster
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.chaos.simulation.invariants.history import events_of, judge_history, summary
from quorate.chaos.simulation.invariants.membership import judge_requests
from quorate.chaos.simulation.invariants.raft import CHECK_SECONDS, Violation, engine_of
from quorate.chaos.simulation.plan import Plan
from quorate.chaos.simulation.workload_catalogue import WORKLOADS
from quorate.cluster import codec
from quorate.cluster.bodies import manifests, store
from quorate.cluster.raft import driver, log_replication
from quorate.cluster.replication import archive_lookups, sequencer
from quorate.cluster.settings import PACK_BYTES
from quorate.cluster.state_machine import packing
from quorate.cluster.state_machine.archiving import removals
from quorate.cluster.state_machine.operations import archived_tasks
from quorate.cluster.state_machine.tasks import part
from quorate.cluster.state_machine.tasks.commands import Submit

# After all faults are healed, a membership change in progress must finish within this time.
CHANGE_SECONDS = 30.0
# After all faults are healed, each node must accept ten writes in a row within this time.
LIVENESS_SECONDS = 20.0
LIVENESS_WRITES = 10
CONVERGENCE_SECONDS = 10.0
# The rules that a run violates if it exceeds these limits.
RECOVERS = "the cluster accepts writes after all faults are healed"
CONVERGES = "all nodes converge"
# The time between two comparisons of the nodes. If it were a multiple of a schedule's period, each
# comparison could fall between the leader's and the followers' applying of the schedule's entry.
COMPARISON_SECONDS = 0.047
# For each statistic in the report, the crash point (a named location in the product's code) whose
# executions it counts.
COUNTED_POINTS = {
    "snapshots taken": "snapshot.taken",
    "snapshot transfers": "snapshot.transfer_begins",
    "snapshots installed": "snapshot.machine_replaced",
}
# The product's limits that `Plan.shrinks` divides.
_SHRUNK = (
    (archive_lookups, "ROWS_BYTES_MAX"),
    (archived_tasks, "ROWS_BYTES_MAX"),
    (driver, "WRITE_BUFFER_BYTES_MAX"),
    (sequencer, "COMMAND_BYTES_MAX"),
    (sequencer, "ENTRY_BYTES"),
    (log_replication, "BATCH_BYTES"),
    (part, "SPECS_BYTES_MAX"),
    (removals, "BYTES_MAX"),
    (removals, "REWRITTEN_BYTES_MAX"),
)
ACKNOWLEDGED_MIN = 10  # A run with fewer acknowledged writes is inconclusive.


class Verdict(StrEnum):
    """How a run ended."""

    HELD = "held"
    BROKEN = "broken"
    INCONCLUSIVE = "inconclusive"


@dataclass(frozen=True, slots=True)
class Report:
    """The result of running one plan."""

    plan: Plan
    verdict: Verdict
    violations: tuple[Violation, ...]
    trace_hash: str
    seconds: float  # Simulated time.
    events: int
    entries: int  # Log entries that at least one node applied.
    terms: int  # Terms that had a leader.
    attempts: dict[str, int]
    counters: dict[str, int]  # How often each notable event, such as a snapshot transfer, occurred.


class Simulation:
    """One run of a plan."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan = plan.changed()  # It gets the knobs of workloads loaded since.
        self.world = World()
        self.history = History()
        self.cluster = Cluster(self.world, plan)
        self.judge = self.cluster.judge
        self.clients = [*self._clients()]
        callers = [*self.clients, self.cluster.operator]
        self.cluster.clients = [caller.name for caller in callers]
        self._probed: list[str] = []  # The nodes that served again after the faults were healed.

    def run(self) -> Report:
        """Run all phases and return the report."""
        with _tuned(self.plan):
            return self._run()

    def _run(self) -> Report:
        try:
            with self.cluster.crashes.watching():
                self._inject_faults()
                self._heal()
                self.converge()
                for workload in WORKLOADS:
                    workload.settle(self)
        finally:
            self.world.end()
        if not self.judge.violations:
            for rule, what in self._findings():
                self.judge.broken(rule, what)
        if not self.judge.violations:
            self._run_checkers()
        return self._report()

    def run_quietly(self) -> Report:
        """Like `run`, but disable garbage collection and logging. Failing nodes log many lines."""
        level = logging.root.manager.disable
        logging.disable(logging.CRITICAL)
        was_collecting = gc.isenabled()
        gc.disable()
        try:
            return self.run()
        finally:
            logging.disable(level)
            if was_collecting:
                gc.enable()

    def evidence(self) -> Evidence:
        """Return the record of the finished run, for the checkers of real runs."""
        events = events_of(self.judge.ledger)
        bodies = {key: body for each in WORKLOADS for key, body in each.bodies(self).items()}
        evidence = evidence_of(self.cluster, self.history, events, self._probed, bodies)
        for workload in WORKLOADS:
            evidence = workload.evidence(self, evidence)
        return evidence

    def _run_checkers(self) -> None:
        refuses_writes = any(workload.refuses_writes(self.plan) for workload in WORKLOADS)
        for name, verdict in check(self.evidence()).items():
            if name == "liveness" and refuses_writes:
                continue  # It mistakes refusals for an outage. `_heal` has checked liveness.
            if verdict.status is Status.BROKEN:
                self.judge.broken(f"the checker '{name}'", verdict.why)

    def _findings(self) -> list[tuple[str, str]]:
        changes, requests = self.judge.members.changes(), self.cluster.operator.requests
        attempts = self.history.attempts
        return [
            *judge_requests(changes, requests),
            *(finding for workload in WORKLOADS for finding in workload.at_end(self)),
            *judge_history(self.judge.ledger, attempts, seconds=self.world.now),
        ]

    # A run has three phases: inject faults, heal the cluster, and wait for it to converge.
    # `judge.broken` halts the world, which ends each waiting loop below without a `break`.

    def _inject_faults(self) -> None:
        for fault in self.plan.faults:
            self.world.at(fault.at, self.cluster.inject, fault)
        self.cluster.start()
        for client in self.clients:
            client.begin()
        self.run_until(self.plan.seconds)

    def _heal(self) -> None:
        """Undo the faults, and require that writes succeed through every node that can start."""
        self.cluster.heal()
        self._finish_changing()
        self._finish_maintenance()
        living = self.cluster.living
        probes = [
            _Probe(self.cluster, f"probe-{node.name}", [node],
                   seeded_rng(self.plan.seed, f"probe {node.name}"), self.history)
            for node in living
        ]  # fmt: skip
        for probe in probes:
            probe.begin()
        deadline = self.cluster.network.busy_until() + LIVENESS_SECONDS
        while self.world.now < deadline and not self.world.is_halted:
            self.run_until(self.world.now + 0.2)
            if all(probe.is_satisfied for probe in probes if self._can_start(probe.nodes[0])):
                self._probed = [probe.nodes[0].name for probe in probes if probe.is_satisfied]
                return
        if self.world.is_halted:
            return
        for probe in probes:
            if not probe.is_satisfied and self._can_start(probe.nodes[0]):
                self.judge.broken(
                    RECOVERS,
                    f"only {probe.in_a_row} writes in a row succeeded "
                    f"through {probe.nodes[0].name} within {LIVENESS_SECONDS:g} s",
                )

    def _finish_changing(self) -> None:
        """Wait for the current membership change, then shut down nodes that are not members."""
        operator = self.cluster.operator
        operator.finish()
        deadline = self.world.now + CHANGE_SECONDS
        while operator.is_busy and not self.world.is_halted:
            if self.world.now >= deadline:
                what = operator.requests[-1] if operator.requests else "nothing"
                self.judge.broken("membership changes finish once faults are healed", f"{what}")
                break
            self.run_until(self.world.now + 0.2)
        for node in list(self.cluster.nodes):
            if not self.judge.members.include(node.name):
                self.cluster.retire(node)

    def _finish_maintenance(self) -> None:
        """Wait until the clients have ended their maintenance, erasures and workflows."""
        deadline = self.world.now + CHANGE_SECONDS
        while not (all(client.is_done for client in self.clients) or self.world.is_halted):
            if self.world.now >= deadline:
                late = next(client for client in self.clients if not client.is_done)
                self.judge.broken(late.promise, f"{late.name} still waits")
            self.run_until(self.world.now + 0.2)

    def converge(self) -> None:
        """End the clients, wait until all nodes have applied the whole log, and compare them."""
        for client in self.clients:
            client.end()
        # A call that was submitted while the disk was slow keeps its delay after the mending.
        backlogs = [node.process.busy_until() for node in self.cluster.living if node.process]
        deadline = max(backlogs, default=self.world.now) + CONVERGENCE_SECONDS
        while self.world.now < deadline and not self.world.is_halted:
            self.run_until(self.world.now + COMPARISON_SECONDS)
            engines = [engine_of(node) for node in self.cluster.living]
            for engine in filter(None, engines):
                engine.want_entries()  # While schedules run, an unwatched follower always lags.
            indexes = set(self._applied_indexes().values())
            is_equal = indexes == {max(self.judge.ledger, default=0)}
            unsettled = self.judge.unsettled()
            if is_equal and unsettled is None:
                self.judge.compare_states()
                return
        if self.world.is_halted:
            return
        if is_equal:
            self.judge.broken("started operations finish", f"{unsettled}")
        else:
            self.judge.broken(CONVERGES, f"applied {self._applied_indexes()}")

    def _applied_indexes(self) -> dict[str, int | None]:
        """The applied index of each member, or None if its replica is not running."""
        engines = {node.name: engine_of(node) for node in self.cluster.living}
        return {name: None if e is None else e.applied_index for name, e in engines.items()}

    def _clients(self) -> Iterator[Client]:
        plan = self.plan
        counts: dict[type[Client], int] = {
            Submitter: plan.submitters,
            Worker: plan.workers,
            Reader: plan.readers,
            Steward: plan.stewards,
        }
        for workload in WORKLOADS:
            counts.update(workload.clients(plan))
        for kind, count in counts.items():
            for number in range(1, count + 1):
                yield self.client(kind, f"{kind.__name__.lower()}{number}")

    def client(self, kind: type[Any], name: str) -> Any:
        """Create a client of this *kind*, without starting it."""
        cluster = self.cluster
        return kind(cluster, name, cluster.nodes, seeded_rng(self.plan.seed, name), self.history)

    def _can_start(self, node: SimulatedNode) -> bool:
        return not node.refuses_to_start

    def run_until(self, moment: float) -> None:
        """Run until the time *moment*, and check the expensive invariants at regular intervals."""
        while self.world.now < moment and not self.world.is_halted:
            check_at = (self.world.now // CHECK_SECONDS + 1) * CHECK_SECONDS
            self.world.run(min(moment, check_at))
            if self.world.now >= check_at:
                self.judge.check_nodes()
                for watcher in self.cluster.watchers:
                    watcher.check()

    def _report(self) -> Report:
        judge = self.judge
        acknowledged = self.history.count(Outcome.OK, RequestKind.WRITE)
        if judge.violations:
            verdict = Verdict.BROKEN
        elif acknowledged < ACKNOWLEDGED_MIN:
            verdict = Verdict.INCONCLUSIVE
        else:
            verdict = Verdict.HELD
        return Report(
            plan=self.plan,
            verdict=verdict,
            violations=tuple(judge.violations),
            trace_hash=self.world.trace_hash,
            seconds=self.world.now,
            events=self.world.events,
            entries=len(judge.ledger),
            terms=len(judge.leaders),
            attempts=summary(self.history.attempts),
            counters=self._counters(),
        )

    def _counters(self) -> dict[str, int]:
        passed = self.cluster.crashes.passed
        counts = Counter({what: passed[point] for what, point in COUNTED_POINTS.items()})
        counts.update(self.judge.counters)
        for (what, _), times in self.judge.members.changes().items():
            counts[{"add": "members added", "remove": "members removed"}[what]] += times
        return dict(sorted(counts.items()))


class _Probe(Client):
    """Writes through one node until ten writes in a row have succeeded."""

    in_a_row = 0
    _writes = 0

    @property
    def is_satisfied(self) -> bool:
        return self.in_a_row >= LIVENESS_WRITES

    async def run(self) -> None:
        while not self.is_satisfied:
            self._writes += 1
            attempt = await self.write(partial(_probe_task, f"{self.name}-{self._writes}"))
            self.in_a_row = self.in_a_row + 1 if attempt.outcome is Outcome.OK else 0
            await self.rest(0.02)


def _probe_task(task_id: str, tag: str) -> Submit:
    return Submit((NewTask.of(task_id, "echo", b"", "text/plain", submitted_by=tag),))


def simulate(plan: Plan, *, bug: str | None = None) -> Report:
    """Run *plan*, with *bug* planted, and return the report."""
    with plant(bug):
        return Simulation(plan).run_quietly()


@contextmanager
def _tuned(plan: Plan) -> Iterator[None]:
    """Temporarily change the product's limits that are module constants, to fit *plan*."""
    limits = (
        (log_replication, "BATCH_ENTRIES", plan.batch_entries),
        (store, "UNWRITTEN_BYTES_MAX", store.UNWRITTEN_BYTES_MAX * plan.pack_bytes // PACK_BYTES),
        *((module, "RANGE_BITS", plan.range_bits) for module in (packing, manifests, codec)),
        *((module, name, getattr(module, name) // plan.shrinks) for module, name in _SHRUNK),
    )
    with ExitStack() as stack:
        for module, name, value in limits:
            stack.callback(setattr, module, name, getattr(module, name))
            setattr(module, name, value)
        yield

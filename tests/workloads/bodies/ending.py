"""The end of a run with large bodies: the nodes tidy their disks, and each sends a backup."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from quorate.base.values.payloads import Stored
from quorate.chaos.simulation.hosts.node import SCRUB_SECONDS
from quorate.chaos.simulation.invariants.entries import Finding
from quorate.chaos.simulation.runner import COMPARISON_SECONDS, LIVENESS_SECONDS, Simulation
from tests.workloads.bodies.clients import Archivist
from tests.workloads.bodies.invariants import (
    BACKED_UP,
    REWRITTEN,
    BodyPromises,
    judge_reads,
)
from tests.workloads.workflows.evidence import changes_in


def settle(run: Simulation) -> None:
    """Run on until the nodes have done all that they owe their bodies."""
    if run.plan.body_bytes:
        _settle_archive(run)
        _settle_bodies(run)
        _back_up(run)
        run.converge()


def judge_clients(run: Simulation) -> Iterator[Finding]:
    """Check the bodies that clients have read."""
    intact = {node.name for node in run.cluster.nodes if not node.host.disk.originals}
    deprived = run.cluster.watcher(BodyPromises).deprived
    return judge_reads(run.history.attempts, intact=intact - deprived)


def contents(run: Simulation) -> Mapping[Stored, bytes]:
    """All bodies of the run, if a query about a task may need one."""
    is_needed = changes_in(run) or run.plan.block_rows
    return run.cluster.watcher(BodyPromises).contents() if is_needed else {}


def _settle_archive(run: Simulation) -> None:
    """Wait until the leader has replaced the blocks that are outdated now."""
    bodies, deadline = run.cluster.watcher(BodyPromises), run.world.now + LIVENESS_SECONDS
    outdated = bodies.outdated_blocks()
    while outdated and not run.world.is_halted:
        if run.world.now >= deadline:
            run.judge.broken(REWRITTEN, f"{len(outdated)} blocks still have some")
        run.run_until(run.world.now + 1.0)
        outdated &= bodies.outdated_blocks()


def _settle_bodies(run: Simulation) -> None:
    """Wait until the idle nodes have repaired their bodies, and erased the dead ones."""
    bodies = run.cluster.watcher(BodyPromises)
    dead = bodies.dead()
    run.judge.counters["dead bodies"] = len(dead)
    deadline = run.world.now + max(run.plan.erase_seconds, 2 * SCRUB_SECONDS)
    # With tiny packs and ranges, a collection takes about one disk operation for each body.
    deadline += len(bodies.contents()) * run.plan.sync_seconds[1]
    for node in run.cluster.living:
        while not run.world.is_halted and (left := next(bodies.unsettled(node, dead), None)):
            if run.world.now >= deadline:
                run.judge.broken(*left)
            run.run_until(run.world.now + 1.0)


def _back_up(run: Simulation) -> None:
    """Each node must be able to send a backup."""
    archivist = run.client(Archivist, "last-archivist")
    for node in run.cluster.living:
        backup = archivist.process.start(archivist.back_up(node))
        while not (backup.done() or run.world.is_halted):
            run.run_until(run.world.now + COMPARISON_SECONDS)
        # A fault that restores a disk may stop its node some seconds after the healing.
        if backup.done() and backup.exception() and node.replica is not None:
            run.judge.broken(BACKED_UP, f"{node.name} sent none: {backup.exception()!r}")

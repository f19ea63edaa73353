"""A follower that needs a snapshot returns over a slow link, while the leader shortens its log."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.chaos.simulation.faults.fault import Argument, Fault
from quorate.chaos.simulation.faults.healthy_cluster import reserve
from quorate.chaos.simulation.faults.wording import IF_HEALTHY
from quorate.chaos.simulation.hosts.clock import Rng
from quorate.chaos.simulation.hosts.cluster import Cluster
from quorate.chaos.simulation.hosts.network import Link
from quorate.chaos.simulation.hosts.node import SimulatedNode
from quorate.chaos.simulation.invariants.raft import engine_of
from quorate.chaos.simulation.workload import FaultKind
from quorate.cluster.replica import Replica

AWAY_SECONDS = 1.5
BACKUP_SECONDS = 0.7  # Each backup makes the leader take a snapshot and shorten its log.
# Connecting, finding the end of the follower's log, and sending a snapshot and then the log after
# it take about seven round trips.
ROUND_TRIPS_MAX = 10
GROWING_SECONDS = 0.4  # The window of a new connection begins small (`transport/pacing.py`).
BEHIND_ROUND_TRIPS = 2  # How far behind the leader a follower that has caught up may be.


def return_from_afar(cluster: Cluster, delay_seconds: Argument) -> None:
    """Stop a follower for a while, and start it with this delay on its links. It must catch up."""
    round_trip = 2 * float(delay_seconds)
    seconds = AWAY_SECONDS + GROWING_SECONDS + ROUND_TRIPS_MAX * round_trip
    if cluster.world.now + seconds >= cluster.plan.seconds or not reserve(cluster, seconds=seconds):
        return
    leader, after = cluster.leader, cluster.world.after
    follower = cluster.named(cluster.others(leader)[0])
    follower.kill()
    cluster.change_links(follower, Link((float(delay_seconds), float(delay_seconds))))
    after(AWAY_SECONDS, follower.start)
    for number in range(int(seconds / BACKUP_SECONDS)):
        after(number * BACKUP_SECONDS, leader.serve, _back_up, _ignore, _ignore)
    behind = BEHIND_ROUND_TRIPS * round_trip
    after(seconds - behind, _expect, cluster, follower, behind)
    cluster.judge.counters["distant followers"] += 1


async def _back_up(replica: Replica) -> None:
    async with replica.copy():
        pass


def _ignore(*_outcome: object) -> None:
    """Do nothing: only the backup's effect on the log matters."""


def _expect(cluster: Cluster, follower: SimulatedNode, within_seconds: float) -> None:
    """Require that *follower* applies everything that is committed now, within the given time."""
    index = max(cluster.judge.ledger)

    def check() -> None:
        engine = engine_of(follower)
        applied = 0 if engine is None else engine.applied_index
        if applied < index:
            cluster.judge.broken(
                "a distant follower catches up under steady writes",
                f"{follower.name} has applied {applied} of {index} entries",
            )
        cluster.change_links(follower, cluster.network.usual)

    cluster.world.after(within_seconds, check)


# *names* is not needed, because the fault chooses a follower.
def send_far_away(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:  # noqa: ARG001
    """A follower catches up over a slow link, once the state has grown to some megabytes."""
    yield Fault(max(at, 7.0), "return_from_afar", (rng.choice((0.1, 0.25, 0.4)),))


KINDS = (
    FaultKind(
        return_from_afar, IF_HEALTHY + "a follower stops, and returns with a delay of {0:.2f} s"
    ),
)

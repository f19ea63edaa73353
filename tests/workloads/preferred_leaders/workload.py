"""What the simulation runs for preferred leaders."""

from collections.abc import Iterator

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.faults.fault import Fault
from quorate.chaos.simulation.hosts.clock import Rng
from quorate.chaos.simulation.workload import SMALL_TASKS, Workload, WorkloadProfile
from tests.workloads.preferred_leaders.invariants import PreferredLeaders


def kill_repeatedly(at: float, names: list[str], rng: Rng) -> Iterator[Fault]:
    """Kill the first node again and again, each time soon after it could have become the leader."""
    for number in range(6):
        killed_at = at + number * rng.uniform(13.5, 14.0)
        yield Fault(killed_at, "kill", (names[0],))
        yield Fault(killed_at + 0.3, "start_all")


PREFERRED_LEADER = WorkloadProfile(
    "nodes have priorities as leaders, and fail again and again",
    (kill_repeatedly, generators.kill, generators.isolate, generators.pause),
    (20.0, 30.0),
    {
        "nodes": (3, 3, 5),
        "seconds": (90.0,),
        "priorities": ((1,), (1,), (2, 1), (1, 1)),
        "submitters": (1,),
        "workers": (0,),
        "readers": (0,),
        "stewards": (0,),
        "pause_seconds": (0.6,),
        **SMALL_TASKS,
    },
)
WORKLOAD = Workload(profiles={"preferred-leader": PREFERRED_LEADER}, watchers=(PreferredLeaders,))

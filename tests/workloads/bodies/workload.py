"""What the simulation runs for large bodies."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.faults.generators import FaultGenerator
from quorate.chaos.simulation.hosts.clock import seeded_rng
from quorate.chaos.simulation.plan import ALL_FEATURES_FROM, Plan, shaped
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.bodies import ending, packs
from tests.workloads.bodies.clients import Archivist
from tests.workloads.bodies.invariants import BodyPromises
from tests.workloads.disk_copies.faults import put_back
from tests.workloads.late_damage.faults import damage_late
from tests.workloads.shapes import LARGE_BODIES

BODIES = WorkloadProfile(
    why="large bodies are stored and deleted while packs are damaged, disks fill up and "
    "members join",
    fault_generators=(
        *[packs.damage] * 2,  # A generator that is listed twice is chosen twice as often.
        packs.damage_sender,
        *[packs.crash] * 2,
        generators.power_cut,
        generators.power_cut_many,
        generators.kill_then_power_cut,
        packs.fail_writes,
        generators.fill_disk,
        generators.slow_disk,
        generators.add,
        generators.isolate,
        generators.change_leader,
    ),
    pace=(0.8, 2.5),  # The range of the mean time between two faults, in seconds.
    # The seed chooses one value from each tuple. A repeated value is chosen more often.
    shape={
        **LARGE_BODIES,
        "nodes": (3,),
        "seconds": (12.0,),
        "submitters": (1,),
        "workers": (1,),
        "emitters": (0, 1),
        "followers": (1,),
        "step_workers": (1,),
        "workflow_users": (0, 0, 1),
        "readers": (0,),
        "is_upgraded": (*[False] * 7, True),  # One run in eight begins with the last release.
        "pause_seconds": (0.2, 0.4),
        "burst": (1,),
        "tail_entries": (1, 5, 5, 10_000),
    },
)
RESTORED_BODIES = BODIES._replace(
    why="disks with large bodies are restored from older copies, damaged or replaced",
    fault_generators=(put_back, damage_late),
    shape={**BODIES.shape, "seconds": (20.0,), "is_upgraded": (False,)},
)
WITH_BODIES = 0.3  # The share of ordinary plans that have large bodies and small packs.


def with_bodies(plan: Plan) -> Plan:
    """Give *plan* large bodies, if its seed chooses them."""
    rng = seeded_rng(plan.seed, "bodies")
    if plan.seed >= ALL_FEATURES_FROM and rng.random() < WITH_BODIES:
        return shaped(plan, LARGE_BODIES, rng)
    return plan


def _ordinary_faults(plan: Plan, may_lose_data: bool) -> tuple[FaultGenerator, ...]:
    if not plan.body_bytes:
        return ()
    return packs.crash, packs.damage if may_lose_data else packs.fail_writes


WORKLOAD = Workload(
    profiles={"bodies": BODIES, "restored-bodies": RESTORED_BODIES},
    clients=lambda plan: {Archivist: plan.body_bytes > 0},
    ordinary_plan=with_bodies,
    ordinary_faults=_ordinary_faults,
    fault_kinds=packs.KINDS,
    watchers=(BodyPromises,),
    settle=ending.settle,
    at_end=ending.judge_clients,
    bodies=ending.contents,
)

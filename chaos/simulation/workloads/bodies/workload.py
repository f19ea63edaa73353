"""What the simulation runs for large bodies."""

from quorate.chaos.simulation.faults import generators, packs, sequences
from quorate.chaos.simulation.workloads.bodies.clients import Archivist
from quorate.chaos.simulation.workloads.workload import LARGE_BODIES, Workload, WorkloadProfile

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
    fault_generators=(sequences.put_back, sequences.damage_late),
    shape={**BODIES.shape, "seconds": (20.0,), "is_upgraded": (False,)},
)
WORKLOAD = Workload(
    profiles={"bodies": BODIES, "restored-bodies": RESTORED_BODIES},
    clients=lambda plan: {Archivist: plan.body_bytes > 0},
)

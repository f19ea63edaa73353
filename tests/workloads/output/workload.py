"""What the simulation runs for output."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import SMALL_TASKS, Workload, WorkloadProfile
from tests.workloads.output.clients import Emitter, Follower
from tests.workloads.output.invariants import judge_output

STREAMED = WorkloadProfile(
    "runs send output and logs, and lose their leases, while readers follow and nodes fail",
    (generators.change_leader, generators.kill, generators.cut_clients),
    (3.0, 6.0),
    {
        "nodes": (3,),
        "seconds": (28.0,),  # No worker is declared lost in the first 15 s.
        "submitters": (1,),
        "workers": (0,),
        "emitters": (3,),
        "readers": (0,),
        "followers": (2,),
        "pause_seconds": (0.3, 0.6),
        **SMALL_TASKS,
        "lease_seconds": (1.5, 4.0),
        "snapshot_bytes": (40_000,),
    },
)
WORKLOAD = Workload(
    profiles={"streamed": STREAMED},
    knobs={"emitters": 0, "followers": 0},
    clients=lambda plan: {Emitter: plan.knobs["emitters"], Follower: plan.knobs["followers"]},
    after_replay=lambda log, reads: judge_output(log.entry_replies, log.events, reads),
)

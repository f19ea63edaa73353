"""What the simulation runs for messages."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.messages.clients import ChatWorker, Sender
from tests.workloads.messages.invariants import MessagePromises
from tests.workloads.shapes import NO_COMMON_CLIENTS

MESSAGES = WorkloadProfile(
    "messages race with the end of their task, and are repeated, while nodes fail",
    (generators.change_leader, generators.kill, generators.isolate, generators.power_cut),
    (2.0, 4.0),
    {
        "nodes": (1, 3),
        "seconds": (10.0,),
        "senders": (1, 2),
        **NO_COMMON_CLIENTS,
        "pause_seconds": (0.1,),
        "snapshot_bytes": (4_000, 40_000),
        "block_rows": (0, 4),
    },
)
WORKLOAD = Workload(
    profiles={"messages": MESSAGES},
    knobs={"senders": 0},
    clients=lambda plan: {Sender: plan.knobs["senders"], ChatWorker: 3 * plan.knobs["senders"]},
    invariants=(MessagePromises,),
)

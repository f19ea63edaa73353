"""What the simulation runs for lost workers. The core's workers die of deadly tasks."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import SMALL_TASKS, Workload, WorkloadProfile
from tests.workloads.lost_workers.invariants import LossPromises

DEADLY_TASKS = WorkloadProfile(
    "some tasks kill every worker that runs them, and the other tasks are harmless",
    (generators.kill, generators.change_leader, generators.cut_clients),
    (5.0, 9.0),
    {
        "nodes": (3,),
        "seconds": (45.0,),  # No worker is declared lost in the first 15 s.
        "submitters": (1,),
        "workers": (3, 4),
        "readers": (0,),
        "pause_seconds": (0.3,),
        **SMALL_TASKS,
        "lease_seconds": (1.5,),
        "deadly": (0.05, 0.15),
    },
)
LONG_TASKS = WorkloadProfile(
    "a task kills its workers after more than a minute, and others may kill them at once",
    (generators.kill,),
    (150.0, 200.0),
    {
        "nodes": (1,),  # These runs are long, and one node takes far less time to simulate.
        "seconds": (420.0,),  # A task needs six minutes to be convicted of late crashes.
        "submitters": (1,),
        "workers": (1,),  # The tasks that wait during a trial all join it after its minute.
        "readers": (0,),
        "stewards": (0,),
        "pause_seconds": (2.0,),
        **SMALL_TASKS,
        "lease_seconds": (8.0,),
        "deadly": (0.0, 0.02),
        "late_killers": (1,),
    },
)
WORKLOAD = Workload(
    profiles={"deadly-tasks": DEADLY_TASKS, "long-tasks": LONG_TASKS},
    entry_invariants=(LossPromises,),
)

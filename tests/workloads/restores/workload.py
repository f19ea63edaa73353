"""What the simulation runs for restores."""

from quorate.chaos.simulation.faults import generators
from quorate.chaos.simulation.workload import Workload, WorkloadProfile
from tests.workloads.restores.aftermath import aftermath

RESTORED = WorkloadProfile(
    "the cluster is rescued from one disk, and its hosts then boot with old, new and empty disks",
    (generators.kill, generators.power_cut),
    (2.0, 4.0),
    {"nodes": (3, 5), "seconds": (5.0,), "reboots": (6,)},
)
WORKLOAD = Workload(profiles={"restored": RESTORED}, knobs={"reboots": 0}, at_end=aftermath)

"""What the simulation runs for clocks."""

from quorate.chaos.simulation.faults import clocks
from quorate.chaos.simulation.workload import SMALL_TASKS, Workload, WorkloadProfile
from tests.workloads.clocks import faults
from tests.workloads.clocks.invariants import HostClocks, judge_time

WRONG_CLOCKS = WorkloadProfile(
    "the leader's clock is minutes or days wrong, or all nodes are down",
    (faults.skew_leader, faults.skew_leader, faults.skew_all_clocks),
    (4.0, 6.0),
    {
        "nodes": (3, 5),
        "seconds": (16.0,),
        "submitters": (1,),
        "workers": (1,),
        "readers": (0,),
        "payload_bytes": (16,),
    },
)
CORRECTED_CLOCKS = WorkloadProfile(
    "all clocks are behind and then corrected, also across outages, or all hosts sleep",
    clocks.GENERATORS,
    (4.0, 7.0),
    {
        "nodes": (1, 3, 3, 5),
        "seconds": (16.0,),
        "submitters": (1,),
        "workers": (1,),
        "readers": (0,),
        "schedulers": (0, 1),
        **SMALL_TASKS,
    },
)
STEPPED_CLOCKS = WorkloadProfile(
    "all clocks are far behind, and are corrected in two steps",
    (faults.correct_in_steps,),
    (4.0, 6.0),
    {
        "nodes": (1, 3),
        "seconds": (20.0,),
        "submitters": (1,),
        "workers": (1,),
        "readers": (0,),
        "schedulers": (1,),
        **SMALL_TASKS,
    },
)
WORKLOAD = Workload(
    profiles={
        "wrong-clocks": WRONG_CLOCKS,
        "corrected-clocks": CORRECTED_CLOCKS,
        "stepped-clocks": STEPPED_CLOCKS,
    },
    watchers=(HostClocks,),
    at_end=judge_time,
)

"""What the simulation runs for symptoms. The clients of other workloads cause them."""

from quorate.chaos.simulation.workload import Workload
from tests.workloads.symptoms.invariants import SymptomPromises
from tests.workloads.workflows.workload import TREES

SYMPTOMS = TREES._replace(
    why="children fail or expire, and are archived while their parents end",
    shape={**TREES.shape, "block_rows": (4, 8)},
)
WORKLOAD = Workload(profiles={"symptoms": SYMPTOMS}, invariants=(SymptomPromises,))

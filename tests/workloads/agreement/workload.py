"""This workload has only planted bugs. They need the profile `corrupted` of the core."""

from quorate.chaos.simulation.workload import Workload

WORKLOAD = Workload(profiles={})

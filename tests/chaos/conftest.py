"""Every simulated run of these tests has the clients and checks of all workloads."""

from quorate.chaos.simulation.workload_catalogue import load_workloads

load_workloads("tests.workloads")

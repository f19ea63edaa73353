"""Compares each node's counters and indexes with a full scan of its state."""

from quorate.chaos.simulation.hosts.cluster import Cluster
from quorate.chaos.simulation.workload import Watcher, Workload
from quorate.cluster.state_machine.machine import StateMachine
from tests.cluster.state_machine import invariants


class DerivedState(Watcher):
    def __init__(self, cluster: Cluster) -> None:
        self._judge = cluster.judge

    def check_state(self, node_name: str, machine: StateMachine) -> None:
        for sentence in invariants.check(machine):
            self._judge.broken("the state machine's invariants", f"{node_name}: {sentence}")


WORKLOAD = Workload(profiles={}, watchers=(DerivedState,))

"""A test driver for limits, tenants and keys."""

import pytest

from quorate.cluster.state_machine.flow_control.commands import SetLimit, SetQueue
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings
from tests.cluster.state_machine.conftest import Driver


class FlowDriver(Driver):
    """Sets limits, and copies the machine through a snapshot when asked."""

    def limit(self, name, **settings):
        return self.do(SetLimit(name, LimitSettings(**settings)))

    def queue(self, name="default", **settings):
        return self.do(SetQueue(name, QueueSettings(**settings)))

    def waits_for(self, task_id):
        return self.task(task_id).waiting_for

    def running(self):
        """The ids of all running tasks, in the order of their leases."""
        workers = self.machine.state.tables.workers.values()
        leases = {token: task for worker in workers for token, task in worker.leases.items()}
        return [leases[token] for token in sorted(leases)]


@pytest.fixture
def driver():
    return FlowDriver()

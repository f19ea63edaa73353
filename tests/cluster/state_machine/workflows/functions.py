"""A driver for the second version of replays, whose functions have their own attempts."""

from quorate.base.values.new_task import Backoff
from quorate.base.values.step_values import NEWEST_REPLAY
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import Fail
from quorate.cluster.state_machine.workflows.commands import NewAttempt, NewStep
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver

BACKOFF = Backoff(initial_ms=10_000, jitter_thousandths=0)
TIMEOUT_MS = 2_000


def begun(name, number=1, **fields):
    return NewStep(name, attempt=NewAttempt(number, **fields))


def raised(name, number=1, **fields):
    return begun(name, number, **fields)._replace(error="busy")


def undoing(step):
    return step._replace(compensates="failure")


class FunctionDriver(WorkflowDriver):
    """The methods that name no task mean the task "a"."""

    replay = NEWEST_REPLAY

    def run(self, *steps, **options):
        """Lease the task, and add *steps*."""
        self.start("a", **{"backoff": BACKOFF, "timeout_ms": TIMEOUT_MS} | options)
        return self.add("a", *steps)

    def blame(self, name, error="replaced", **fields):
        """End the run because of a function. Unless told otherwise, the handler knows all steps."""
        fields.setdefault("cursor", tuple(self.page("a").next))
        return self.do(Fail("a", self.token("a"), error, step=name, **fields))

    def kill_process(self, error="killed", **fields):
        return self.do(Fail("a", self.token("a"), error, has_crashed=True, **fields))

    def time_out(self, ms=TIMEOUT_MS):
        super().time_out(ms)

    def fill_memory(self):
        self.do(BeginTerm("n1", memory_bytes_max=self.machine.bytes_used + 500))

    def attempts(self, name):
        """The step's status, its failed attempts, and what is left of its backoff."""
        step = self.steps("a")[name]
        return step.status, step.failed_attempts, step.until_ms and step.until_ms - self.wall_ms

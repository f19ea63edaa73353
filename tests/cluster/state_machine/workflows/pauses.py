"""A driver for workflows whose attempts nobody has stated."""

from dataclasses import replace

from quorate.base.values.new_task import LEFT_OUT_BITS
from quorate.base.values.step_values import PAUSING_ATTEMPTS
from quorate.cluster.state_machine.tasks.commands import Fail, Retry, RunNow
from tests.cluster.state_machine.workflows.conftest import JSON, Leader, new
from tests.cluster.state_machine.workflows.functions import FunctionDriver, raised

UNSTATED = LEFT_OUT_BITS["max_attempts"] | LEFT_OUT_BITS["backoff"]


def unstated(task_id, **options):
    return new(task_id, **{"left_out": UNSTATED} | options)


def last_attempt(name):
    return raised(name, PAUSING_ATTEMPTS)._replace(error="typo", exception=b"\x80")


def resume(task_id="a", *, fail=(), accept=(), visible=None, **results):
    command, given = Retry.resuming(task_id, None, visible), tuple(results.items())
    return replace(command, failed=fail, accepted=accept, results=given, content_type=JSON)


class PauseDriver(Leader, FunctionDriver):
    def __init__(self, *args):
        super().__init__(*args)
        self.replay = FunctionDriver.replay

    def put(self, task_id, **options):
        return super().put(task_id, **{"left_out": UNSTATED} | options)

    def pause(self, task_id="a", *steps, **options):
        """Run a workflow that adds *steps*, and whose function `ship#1` then pauses."""
        self.start(task_id, **options)
        self.add(task_id, *steps, last_attempt("ship#1"))
        self.suspend(task_id, "ship#1")

    def exhaust(self, task_id):
        """Fail attempts until the task gets no further one. Return how many that took."""
        for attempt in range(1, 200):
            self.fail(task_id, self.start(task_id).token)
            if self.status(task_id) != "retrying":
                return attempt
            self.do(RunNow(task_id))
        raise AssertionError("the attempts do not end")

    def pause_child(self, task_id="c"):
        """Pause a child at once."""
        token = self.start(task_id).token
        self.do(Fail(task_id, token, "typo", retry=False, exception=b"\x80", is_mistake=True))

    def paused(self):
        """The tasks that have a pause."""
        return [task.id for task in self.listed(has_pause=True)]

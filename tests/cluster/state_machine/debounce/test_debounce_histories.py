"""Random histories of a debounced key give the same results as the model."""

import random

import pytest

from quorate.base.values.new_task import Backoff, Policy
from quorate.chaos.simulation.bugs.catalogue import bugs, plant
from quorate.chaos.simulation.workload_catalogue import load_workloads
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.operations.commands import ActOnTasks, RetryDead
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import PauseQueue, ResumeQueue
from quorate.cluster.state_machine.tasks.commands import Cancel, Release, Retry, Submit
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.reference_debounce import ENDED, HOUR_MS, DebouncedKey, edit

load_workloads("tests.workloads")  # For their planted bugs.

POLICY = Policy(1_000, Backoff(700, 1_000, 700, 0), retention_ms=1 << 40)


class History:
    """Sends each command to a state machine and to the model."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.has_versions = seed % 2
        self.driver = FlowDriver()
        self.driver.limit("api", concurrency=5)
        self.driver.worker(slots=3)
        self.model = DebouncedKey(self.driver.wall_ms)
        self.sent = []
        self.count = 0

    def run(self):
        steps = (*[self.submit, self.wait, self.work] * 3, self.steer, self.pause, self.restart)
        for _ in range(150):
            self.rng.choice(steps)()
            self.model.do_what_is_due()
            assert len(list(self.driver.machine.state.all_tasks())) == len(self.model.bursts)
            for burst in self.model.bursts:
                view = self.driver.task(burst.id)
                expected = burst.status, burst.new.payload, burst.new.spec
                assert (view.status, view.payload, view.spec) == expected

    def draw(self):
        choice = self.rng.choice
        self.count += 1
        return edit(
            f"e{self.count:03}",
            str(self.count).encode() * choice((1, 600)),
            max_ms=choice((None, 1_200)),
            version=self.count + choice((0, 0, -1, -4)) if self.has_versions else None,
            made_us=(self.model.now_ms + choice((*[0] * 8, -2_000, 10_001))) * 1_000,
            priority=choice((4, 4, 7)),
            policy=POLICY,
            tenant="acme",
            limits=choice(((), (("api", 1),))),
        )

    def submit(self):
        news = [self.draw() for _ in range(self.rng.choice((1, 1, 3)))]
        if self.sent and self.model.newest and self.rng.random() < 0.3:
            news[-1] = self.rng.choice(self.sent[-5:])
        if self.model.newest is None:
            self.sent.clear()
        reply = self.driver.do(Submit(tuple(news)))
        ids = None if isinstance(reply, Refused) else [each.task_id for each in reply.tasks]
        assert ids == self.model.submit(news)
        self.sent += news if ids else []

    def wait(self):
        ms = self.rng.choice((1, 400, 400, 999, 1_000, 1_000, HOUR_MS, 14 * 24 * HOUR_MS))
        self.driver.cluster_ms += ms
        self.driver.wall_ms = self.model.now_ms = self.model.now_ms + ms
        self.driver.heartbeat("w", *[lease.token for lease in self.driver.leases()])

    def work(self):
        for burst in [each for each in self.model.bursts if each.status == "processing"]:
            match self.rng.randrange(5):
                case 0:
                    self.driver.fail(burst.id)
                    self.model.back_off(burst, 700)
                case 1:
                    self.driver.do(Release(burst.id, self.driver.token(burst.id)))
                    burst.status = "pending"
                case 2:
                    self.driver.fail(burst.id, retry=False)
                    self.model.end(burst, "failed")
                case _:
                    self.driver.complete(burst.id)
                    self.model.end(burst, "completed")

    def steer(self):
        if not self.model.bursts:
            return
        burst, last = self.rng.choice(self.model.bursts[-3:]), self.model.bursts[-1]
        name, way = f"op{self.driver.index}", self.rng.randrange(3)
        if burst.status not in (*ENDED, "processing"):
            self.driver.do(Cancel(burst.id))
            self.model.end(burst, "cancelled")
        elif way == 0:
            self.driver.do(Retry(burst.id))
            self.model.retry(burst)
        elif way == 1 and last.status != "cancelled":
            self.driver.do(RetryDead(name))
            self.model.retry(last)
        else:
            self.driver.do(ActOnTasks(name, OperationKind.RETRY, TaskFilter()))
            self.model.retry(last)

    def pause(self):
        self.model.is_paused = self.rng.random() < 0.3
        self.driver.do((PauseQueue if self.model.is_paused else ResumeQueue)("default"))

    def restart(self):
        self.driver.machine = copy_of(self.driver.machine)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_the_state_machine_agrees_with_the_model(seed):
    history = History(seed)

    history.run()

    assert any(burst.has_started for burst in history.model.bursts)


def run_many():
    for seed in range(20):
        History(seed).run()


@pytest.mark.long
@pytest.mark.parametrize(
    "bug", [name for name, bug in bugs().items() if bug.profile == "debounced"]
)
def test_the_histories_find_a_planted_bug(bug):
    with plant(bug), pytest.raises(AssertionError):
        run_many()

"""Generated agents ask the state machine and a reference when their functions may start.

None starts too early, none waits while its limits are open, and all get their turns in about the
time that their rates need. Meanwhile limits change and pause, agents are cancelled, tenants are
erased, and a second node goes on from snapshots.
"""

import random
from fractions import Fraction
from itertools import count
from math import ceil

import pytest

from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.erasing.erasures import EraseTenant
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, ResumeLimit, SetLimit
from quorate.cluster.state_machine.records.settings import LimitSettings, Rate
from quorate.cluster.state_machine.snapshot.writer import dump
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail
from quorate.cluster.state_machine.workflows.commands import NewStep
from tests.cluster.state_machine.archive.archiving import Archiving
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.uploads.test_uploads import read, upload
from tests.cluster.state_machine.workflows.conftest import LargeDriver
from tests.cluster.state_machine.workflows.functions import begun, raised
from tests.cluster.state_machine.workflows.reference_limits import Limit, Rates
from tests.seeds import SEED

NAMES = ("api", "all")
NEEDS = ((("api", 1),), (("api", 3),), (("all", 1),), (("all", 1), ("api", 2)))
TENANTS = (None, "tenant-x", "tenant-y")
AHEAD_MS, LATE_MS, REVIEW_MS, PAUSE_MS = 1_000, 500, 10_000, 15_000


class Twins(LargeDriver):
    """Applies each entry to a second machine too."""

    replay, lost, twin = 3, (), None
    settle = Archiving.settle

    def entry(self, *commands):
        applied = super().entry(*commands)
        if self.twin is not None:
            times = {"cluster_time_ms": self.cluster_ms, "wall_time_ms": self.wall_ms}
            assert self.twin.apply_entry(commands, index=self.index, term=1, **times) == applied
            assert self.twin.next_deadline() == self.machine.next_deadline()
        return applied

    def compare(self):
        assert check(self.machine) == []
        assert self.twin is None or list(dump(self.twin)) == list(dump(self.machine))
        self.twin = copy_of(self.machine)


class History:
    """Each agent has one function. No run lasts beyond the method that begins it."""

    def __init__(self, seed):
        self.rng, self.numbers = random.Random(seed), count()
        self.driver, self.rates = Twins(), Rates()
        self.agents = {}  # The needs and the tenant of each that is unfinished.
        for name in NAMES:
            self.set_limit(name)

    @property
    def now_ms(self):
        return self.driver.cluster_ms

    def set_limit(self, name):
        every_ms, burst = self.rng.choice((128, 512, 4_096)), self.rng.choice((1, 1, 3))
        per_tenant = (name == "api") is (self.rng.random() < 0.8)
        rate = Rate(4, 4 * every_ms, burst)
        self.driver.do(SetLimit(name, LimitSettings(rate=rate, per_tenant=per_tenant)))
        margin_ms = Fraction(min(500, rate.period_ms // 10), rate.count)
        self.rates.set(name, Limit(every_ms, burst, per_tenant, margin_ms), self.now_ms)

    def submit(self):
        agent = self.rng.choice(NEEDS), self.rng.choice(TENANTS)
        for _ in range(self.rng.choice((1, 1, 2, 12))):
            task_id = f"t{next(self.numbers)}"
            self.agents[task_id] = agent
            self.driver.put(task_id, tenant=agent[1])
            self.run(task_id, is_calm=False)

    def ask(self, task_id):
        """Begin the function. Return in how many milliseconds it starts, or None if it waits."""
        agent = self.agents[task_id]
        closed_ms = max(0, ceil(self.rates.opens_ms(*agent)) - self.now_ms)
        for _ in range(2):  # A turn may be so near that the function must ask again at once.
            self.driver.add(task_id, begun("f", limits=agent[0]))
            step = self.driver.steps(task_id)["f"]
        is_missing = any(name not in self.rates.limits for name, _ in agent[0])
        if step.starts_in_ms is None:
            assert is_missing or 0 < closed_ms <= step.until_ms - self.driver.wall_ms
            self.driver.suspend(task_id, "f")
            return None
        assert not is_missing
        assert step.starts_in_ms == closed_ms <= AHEAD_MS
        assert not self.rates.is_paused(*agent, self.now_ms)
        self.rates.start(*agent, self.now_ms + closed_ms)
        return closed_ms

    def run(self, task_id, *, is_calm):
        self.driver.start(task_id)
        starts_in_ms = self.ask(task_id)
        while starts_in_ms is not None and not is_calm and self.rng.random() < 0.1:
            self.driver.after(starts_in_ms + LATE_MS + 1)  # The answer was lost.
            starts_in_ms = self.ask(task_id)
        if starts_in_ms is None:
            return
        name = self.agents[task_id][0][0][0]
        if not is_calm and name in self.rates.limits and self.rng.random() < 0.1:
            self.pause(task_id, name)
        else:
            self.finish(task_id)

    def pause(self, task_id, name):
        (needs, tenant), token = self.agents[task_id], self.driver.token(task_id)
        chosen = {"retry_after_ms": self.rng.choice((700, PAUSE_MS)), "counts": False}
        self.driver.add(task_id, raised("f", limits=needs, **chosen))
        self.driver.do(Fail(task_id, token, "busy", pause=name, step="f", **chosen))
        self.rates.pause(name, tenant, self.now_ms + chosen["retry_after_ms"])

    def finish(self, task_id):
        chunks = (task_id.encode() * 300, b"end")[: self.rng.choice((1, 1, 1, 2))]
        step = NewStep("f", chunks[0])
        if len(chunks) > 1:
            step = NewStep("f", upload(self.driver, task_id, chunks, task_id), uploaded_by="")
        self.driver.add(task_id, step)
        self.driver.complete(task_id)
        assert read(self.driver, task_id, step="f") == chunks
        del self.agents[task_id]

    def due(self):
        return [
            each
            for each in self.agents
            if self.driver.status(each) == "pending" and not self.driver.steps(each)["f"].until_ms
        ]

    def interfere(self):
        name, tenant = self.rng.choice(NAMES), self.rng.choice(TENANTS[1:])
        match self.rng.choice(("set", "set", "delete", "resume", "cancel", "cancel", "erase")):
            case "set":
                self.set_limit(name)
            case "delete":
                if not isinstance(self.driver.do(DeleteLimit(name)), Refused):
                    del self.rates.limits[name]
            case "resume" if name in self.rates.limits:
                self.driver.do(ResumeLimit(name))
                self.rates.limits[name].paused_until.clear()
            case "cancel":
                share = self.rng.choice((0.1, 0.9))
                for each in [each for each in self.agents if self.rng.random() < share]:
                    stop = self.rng.choice((self.driver.delete, self.cancel))
                    stop(each)
                    del self.agents[each]
            case "erase":
                self.driver.do(EraseTenant(f"erase{next(self.numbers)}", tenant))
                self.driver.settle()
                self.rates.erase(tenant)
                self.agents = {id_: each for id_, each in self.agents.items() if each[1] != tenant}
                assert tenant not in repr(
                    [each.key for each in self.driver.machine.state.flow.timers]
                )

    def cancel(self, task_id):
        self.driver.do(Cancel(task_id, force=True))

    def step(self):
        chance = self.rng.random()
        if chance < 0.25:
            self.submit()
        elif chance < 0.4:
            self.interfere()
        elif chance < 0.7:
            self.driver.after(self.rng.choice((1, 100, 700, 3_000)))
        else:
            for each in self.due()[: self.rng.randint(1, 5)]:
                self.run(each, is_calm=False)
        if self.rng.random() < 0.15:
            self.driver.compare()

    def drain(self):
        """Run each agent as soon as it is due. Return by how much that took too long."""
        for name in [name for name in NAMES if name not in self.rates.limits]:
            self.set_limit(name)
        work_ms = sum(self.rates.work_ms(needs) for needs, _ in self.agents.values())
        opens_ms = max([self.now_ms, *(self.rates.opens_ms(*e) for e in self.agents.values())])
        while self.agents:
            for each in self.due():
                self.run(each, is_calm=True)
            if self.agents and not self.due():
                self.driver.after(
                    max(1, self.driver.machine.next_deadline()[1] - self.driver.wall_ms)
                )
        return self.now_ms - (opens_ms + 2 * work_ms + PAUSE_MS + 2 * REVIEW_MS)


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(3), id="some", marks=pytest.mark.slow),
        pytest.param(range(3, 100), id="many", marks=pytest.mark.search),
    ],
)
def test_functions_start_when_the_reference_lets_them_and_none_is_left_waiting(seeds):
    for seed in seeds:
        history = History(10_000 * SEED + seed)

        for _ in range(60):
            history.step()

        assert history.drain() <= 0, f"seed {seed}"
        history.driver.compare()

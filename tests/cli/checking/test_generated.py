"""Unchanged code gives no finding, at whatever moment a generated workflow is read."""

import asyncio
import logging
from collections import Counter

import pytest

from quorate import TaskUnknown
from quorate.cli.checking.judging import judge_data, judge_steps
from quorate.cli.checking.local_run import Program
from quorate.cli.checking.saved_tasks import read_task
from quorate.client.read_only import read_only
from quorate.testing import MemoryCluster
from quorate.worker.loading.handlers import by_type
from tests.seeds import SEED
from tests.worker.steps.generated.programs import KINDS, SHUFFLES, generate
from tests.worker.steps.generated.trials import Report, Settings, Trials
from tests.worker.steps.generated.user import Plan, User

pytestmark = pytest.mark.slow

# The others behave differently in each run on purpose, which the check rightly reports.
REPEATABLE = KINDS - {*SHUFFLES, "own_error", "alert"}


class Bystander(User):
    def signal(self, task_id, name, number):
        """Send nothing."""


class WatchedTrials(Trials):
    """Keeps each state in which it finds a workflow."""

    def __init__(self, settings):
        super().__init__(settings, Report())
        self.states = {}

    async def _try(self, program, versions, number, *plan):
        trying = asyncio.create_task(super()._try(program, versions, number, *plan))
        task_id, is_over = self.id_of(program, number), False
        while not is_over:
            is_over = trying.done()
            try:
                saved = await read_task(self._client, task_id)
            except TaskUnknown:
                continue
            # Code from before a patch may have ended it. A check reads no completed workflow.
            is_past = saved.task["status"] == "completed" and len(plan[0].versions) > 1
            if saved.is_workflow and not is_past:
                key = task_id, saved.task["status"], saved.page["next"], saved.page.get("seen")
                self.states[key] = program.seed, saved
        return await trying

    async def judge(self):
        """The texts of the findings, and how many functions the dry runs have called."""
        program = Program(by_type(e for own in self._handlers.values() for e in own.values()))
        self._users = {
            task_id: Bystander(self._client, task_id, Plan(calls_directly=user.plan.calls_directly))
            for task_id, user in self._users.items()
        }
        found, states = [], iter(self.states.values())

        async def judge_some():
            for seed, saved in states:
                task = saved.task
                if findings := judge_data(program, task) + (await judge_steps(program, saved))[0]:
                    steps = [
                        (e["name"], e["status"], e["added"], e["position"]) for e in saved.steps
                    ]
                    source = generate(seed, REPEATABLE).source
                    found.append(f"seed {seed}, {task['status']}: {findings}\n{steps}\n{source}")

        with read_only("this is a check"):
            await asyncio.gather(*(judge_some() for _ in range(20)))
        return found, sum(len(each.ledger.calls) for each in self._users.values())


@pytest.mark.parametrize(
    "programs",
    [pytest.param(8, marks=pytest.mark.long), pytest.param(100, marks=pytest.mark.search)],
)
@pytest.mark.filterwarnings("ignore:coroutine 'as_completed.* was never awaited")
@pytest.mark.filterwarnings("ignore:.* of 'child'.* tuple arrives as list")
def test_unchanged_code_gives_no_finding(programs, caplog):
    caplog.set_level(logging.CRITICAL)
    # No operator, because it deploys other code.
    settings = Settings(
        seed=SEED, programs=programs, points=2, kinds=REPEATABLE, at_once=4, mends=()
    )
    trials = WatchedTrials(settings)
    with MemoryCluster() as cluster:
        trials.serve(cluster)
        asyncio.run(trials.run(cluster.url))

    found, calls = asyncio.run(trials.judge())

    statuses = Counter(saved.task["status"] for _seed, saved in trials.states.values())
    assert not found, f"{len(found)} of {statuses}\n" + "\n\n".join(sorted(found, key=len)[:3])
    assert calls == 0
    assert statuses.keys() >= {"processing", "completed"}

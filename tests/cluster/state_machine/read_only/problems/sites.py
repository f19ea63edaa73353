"""A state machine with scripted workers and submitters, for which hours pass in a moment."""

import asyncio
from collections import Counter
from dataclasses import replace

from quorate.base.values.new_task import NewTask, Policy
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import RaiseVersion, Tick
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.read_only.problems.observations import Observations
from quorate.cluster.state_machine.read_only.problems.queries import CountTroubles
from quorate.cluster.state_machine.read_only.symptoms import Symptoms
from quorate.cluster.state_machine.scheduling.commands import Offer, Register
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Submit
from quorate.cluster.state_machine.workflows.commands import Suspend
from quorate.gateway.problems import listing
from quorate.gateway.problems.incidents import Incidents

MINUTE, HOUR = 60, 3_600
HANGS = float("inf")
_START_MS = 1_800_000_000_000


class Site:
    """`handler` gets a task and its worker's id. It returns the run's seconds, or its failure."""

    def __init__(self, version=NEWEST_VERSION):
        self.machine = StateMachine(lease_ms=10**12, heartbeat_ms=5_000)
        self.observations = Observations()
        self.handler = lambda *_: 1
        self.now_ms = self._submitted = 0
        self._due = Counter()
        self.do(RaiseVersion(version), Tick())

    @property
    def tables(self):
        return self.machine.state.tables

    def do(self, *commands):
        index, wall_ms = self.machine.applied_index + 1, _START_MS + self.now_ms
        return self.machine.apply_entry(
            commands, index=index, term=1, cluster_time_ms=self.now_ms, wall_time_ms=wall_ms
        ).replies

    def worker(self, name="w", slots=5, queues=("default",)):
        worker = Register(name, name, queues, (), (), slots, "n1", runs_steps=True, replay=4)
        self.do(worker, Offer(name, 1, slots, is_standing=True))

    def submit(self, count=1, type_="mail", **options):
        policy = Policy(**{name: options.pop(name) for name in Policy._fields if name in options})
        ids = [f"t{self._submitted + number}" for number in range(count)]
        self._submitted += count
        tasks = [NewTask.of(id_, type_, b"1", "json", policy=policy, **options) for id_ in ids]
        for first in range(0, count, 500):
            self.do(Submit(tuple(tasks[first : first + 500])))
        return ids

    def suspend(self, task_id, signal, **read):
        until = ((f"signal:{signal}#1",),)
        token = self.token(task_id)
        self.do(Suspend(task_id, token, until, replay=4, read=tuple(read.items())))

    def token(self, task_id):
        return self.tables.tasks[task_id].run.lease_token

    def run(self, seconds, *, step=1, per_minute=0, **options):
        """Let time pass, while so many tasks with these *options* arrive."""
        for _ in range(round(seconds / step)):
            self.now_ms += round(step * 1000)
            self.do(Tick(), *self._outcomes())
            self._due["tasks"] += per_minute * step / MINUTE
            self._due["tasks"] -= len(self.submit(int(self._due["tasks"]), **options))
            while outcomes := self._outcomes():
                self.do(*outcomes)

    def watch(self, seconds, *, every=20, **options):
        """Like `run`. Returns the kinds and levels of all problems that were listed meanwhile."""
        seen = set()
        for _ in range(seconds // every):
            self.run(every, **options)
            seen |= {(problem["kind"], problem["level"]) for problem in self.problems()}
        return seen

    def listed(self, sees=None):
        query = CountTroubles(observations=self.observations, sees=sees)
        census = self.machine.answer(query)
        while not census.is_done:
            census = self.machine.answer(replace(query, cursor=census))
        found, retrying, unchecked = census.result
        incidents = Incidents()
        for key, group in retrying.items():
            incidents.of(key.cause, group.error).add_retrying(key, group)
        counts = listing.Counts(
            found, incidents, Symptoms({}, ()), tuple(unchecked), census.view.wall_ms, 0
        )
        return asyncio.run(listing.list_problems(counts, 10))

    def problems(self, sees=None):
        return self.listed(sees)["problems"]

    def texts(self, sees=None):
        return [
            f"{each['level']} {each['kind']}: {each['summary']}: {each['subject']}"
            for each in self.problems(sees)
        ]

    def _outcomes(self):
        outcomes = []
        for worker in self.tables.workers.values():
            for token, task_id in worker.leases.items():
                task = self.tables.tasks[task_id]
                outcome = self.handler(task, worker.id)
                if isinstance(outcome, dict):
                    outcomes.append(Fail(task_id, token, **outcome))
                elif self.now_ms - task.run.leased_at_ms >= outcome * 1000:
                    outcomes.append(Complete(task_id, token, b"1"))
        return outcomes

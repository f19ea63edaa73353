"""Runs generated programs on a cluster in this process, each under many plans, and judges them.

The seed fixes the programs, but not the timing: many workflows run at once, in real time.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import itertools
import logging
import random
import uuid
import warnings
from collections import Counter
from dataclasses import dataclass, field

from quorate import Client, Context, StepFailed, middleware, task
from quorate.node.testing import MemoryCluster
from tests.node.worker.steps.generated import probe
from tests.node.worker.steps.generated.judge import has_unfinished_compensation, violations
from tests.node.worker.steps.generated.ledger import ATTEMPTS
from tests.node.worker.steps.generated.probe import Item, Probe
from tests.node.worker.steps.generated.programs import KINDS, SHUFFLES, generate
from tests.node.worker.steps.generated.user import Plan, User

OPTIONS = {"max_attempts": ATTEMPTS, "backoff": {"initial": 0.005, "max": 0.02}}
RETRIES = [(), ("plain",), ("plain",), ("fresh",), ("plain", "fresh"), ("plain", "plain")]


@dataclass(frozen=True, kw_only=True)
class Settings:
    seed: int = 1  # That of the first program. The others follow.
    programs: int | None = None
    workflows: int | None = None  # No further program begins after this many.
    points: int | None = None  # At how many points to interrupt a program. None: at all.
    kinds: frozenset[str] = KINDS
    at_once: int = 24
    patience_seconds: float = 60
    until: str | None = None  # Stop at a violation of this kind.


@dataclass
class Report:
    counts: Counter = field(default_factory=Counter)
    violations: Counter = field(default_factory=Counter)  # How many workflows had each kind.
    failures: list[str] = field(default_factory=list)

    def add(self, program, user):
        ledger = user.ledger
        found = list(dict.fromkeys(violations(ledger, program.style)))
        self.counts.update({
            "workflows": 1,
            "wrong workflows": int(bool(found)),
            "runs": len(ledger.runs),
            "calls": len(ledger.calls),
            "calls that compensate": sum(bool(each.work.undoes) for each in ledger.calls),
            "with an unfinished compensation": int(has_unfinished_compensation(ledger)),
            "cut-offs": sum(each.is_cut_off for each in ledger.runs),
            "cancels": int(ledger.is_cancelled),
            "plain retries": len(ledger.endings) - 1 - ledger.fresh_starts,
            "retries from the first step": ledger.fresh_starts,
            "steps_changed" if ledger.mix_ups else ledger.endings[-1].status.split(",")[0]: 1,
        })  # fmt: skip
        self.violations.update({kind for kind, _ in found})
        if found:
            lines = [f"seed {program.seed}, {user.plan}", *map(": ".join, found)]
            self.failures.append("\n".join([*lines, "", program.source, "", *ledger.lines]))

    def text(self, failures=1):
        """The shortest *failures*, and the counts."""
        counts = [f"{count:>9,} {name}" for name, count in self.counts.items()]
        counts += [f"{count:>9,} wrong: {name}" for name, count in self.violations.most_common()]
        return "\n\n".join([*sorted(self.failures, key=len)[:failures], "\n".join(counts)])


def run_trials(settings):
    report = Report()
    with _watching_logs(report):
        _run_on_cluster(Trials(settings, report))
    return report


def _run_on_cluster(trials):
    with MemoryCluster() as cluster:
        trials.serve(cluster)
        asyncio.run(trials.run(cluster.url))


def plans(program, points, settings):
    """The plans for a program that has passed this many *points* when it was left alone."""
    dice = random.Random(program.seed)
    yield Plan(replays=True, retries=dice.choice(RETRIES))
    for point in dice.sample(range(points), min(points, settings.points or points)):
        again = (point + dice.randint(1, 6),) * (dice.random() < 0.25)
        yield Plan(cuts=(point, *again), retries=dice.choice(RETRIES))
        if program.style not in SHUFFLES and dice.random() < 0.5:
            cuts = dice.choice([(), (), (point,), (point + dice.randint(-2, 4),)])
            yield Plan(dice.random() < 0.2, cuts, point, dice.choice(RETRIES))


@contextlib.contextmanager
def _watching_logs(report):
    """Drop what planned failures log. Any other error in an event loop is a failure."""

    def report_error(record):
        if record.levelno >= logging.ERROR and not probe.is_planned(record.exc_info):
            report.violations["error in a loop"] += 1
            report.failures.append(logging.Formatter().format(record))

    ours, of_loops = logging.getLogger("quorate"), logging.getLogger("asyncio")
    with contextlib.ExitStack() as stack, warnings.catch_warnings():
        warnings.filterwarnings("ignore", "coroutine 'as_completed.* was never awaited")
        gc.collect()  # What earlier tests have left does not count.
        stack.callback(ours.setLevel, ours.level)
        ours.setLevel(logging.CRITICAL)
        stack.callback(of_loops.removeFilter, report_error)
        of_loops.addFilter(report_error)
        yield
        gc.collect()  # A branch logs its unread exception when it is freed.


class Trials:
    def __init__(self, settings, report):
        self.report = report
        self._settings = settings
        self._users = {}  # By the id of the task, as is the next.
        self._functions = {}
        self._handlers = {}
        self._room = asyncio.Semaphore(settings.at_once)

    def serve(self, cluster):
        async def in_async(context: Context, items: set[Item]) -> None:
            run = Probe(self._users[context.task_id], context)
            with run.handling():
                await self._functions[context.task_id](context, run, items)

        def in_plain(context: Context, items: set[Item]) -> None:
            run = Probe(self._users[context.task_id], context)
            with run.handling():
                self._functions[context.task_id](context, run, items)

        async def child(context: Context, label: str, options: dict) -> str:
            return await Probe(self._users[context.parent], context).work(label, **options)

        @middleware
        def notice_mix_ups(context):
            try:
                yield
            except Exception as error:
                if "steps_changed" in str(error):
                    self._users[context.task_id].on_mix_up(str(error))
                raise

        self._child = task("child", **OPTIONS)(child)
        for replays in (False, True):
            own = self._handlers[replays] = {}
            for style in ("async", "plain", *self._settings.kinds.intersection(SHUFFLES)):
                matching = {"match_steps": "inputs"} if style == "shuffle_by_inputs" else {}
                declare = task(f"{style}.{replays}", **OPTIONS, **matching)
                own[style] = declare(in_plain if style == "plain" else in_async)
            served = (self._child, *own.values())
            cluster.serve(*served, slots=200, middleware=[notice_mix_ups], replay=replays)

    async def run(self, url):
        seeds = itertools.islice(itertools.count(self._settings.seed), self._settings.programs)
        async with Client(url) as self._client, asyncio.TaskGroup() as group:
            for _ in range(1 + self._settings.at_once // 3):
                group.create_task(self._try_programs(seeds))

    @property
    def _has_found(self):
        return self._settings.until in self.report.violations

    async def _try_programs(self, seeds):
        most = self._settings.workflows
        for seed in seeds:
            if self._has_found or (most is not None and len(self._users) >= most):
                return
            program = generate(seed, self._settings.kinds)
            function = self._compiled(program)
            self.report.counts["programs"] += 1
            points = await self._try(program, function, 0, Plan(retries=("plain",)))
            others = enumerate(plans(program, points, self._settings), 1)
            await asyncio.gather(*(self._try(program, function, *each) for each in others))

    def _compiled(self, program):
        names = {"asyncio": asyncio, "suppress": contextlib.suppress, "StepFailed": StepFailed}
        names |= {each: getattr(probe, each) for each in ("list_items", "group_items", "is_even")}
        names |= {"child": self._child, "__name__": "generated"}
        exec(compile(program.source, f"<seed {program.seed}>", "exec"), names)  # noqa: S102
        return names["handler"]

    @staticmethod
    def id_of(program, number):
        return str(uuid.UUID(int=program.seed << 16 | number))

    async def _try(self, program, function, number, plan):
        """Run and judge one workflow. Returns how many points it has passed."""
        async with self._room:
            if self._has_found:
                return 0
            task_id = self.id_of(program, number)
            user = self._users[task_id] = User(self._client, task_id, plan)
            self._functions[task_id] = function
            handler = self._handlers[plan.replays][program.style].using(id=task_id)
            await self._client.submit(handler, {Item(name) for name in "xyz"})
            await user.follow(self._settings.patience_seconds)
        self.report.add(program, user)
        user.ledger.lines.clear()
        return user.points

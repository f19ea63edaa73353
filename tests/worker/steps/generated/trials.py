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
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from quorate import Client, Context, StepFailed, middleware, task
from quorate.testing import MemoryCluster
from tests.worker.steps.generated import probe
from tests.worker.steps.generated.judge import (
    has_unfinished_compensation,
    violations,
    violations_of_mending,
)
from tests.worker.steps.generated.ledger import ATTEMPTS
from tests.worker.steps.generated.mending import MENDS, Operator, mending_plans
from tests.worker.steps.generated.probe import Code, Item, LongerPlace, Place, Probe
from tests.worker.steps.generated.programs import BY_FILTER, KINDS, SHUFFLES, generate
from tests.worker.steps.generated.tree_rules import differences
from tests.worker.steps.generated.user import Plan, User

OPTIONS = {"max_attempts": ATTEMPTS, "backoff": {"initial": 0.005, "max": 0.02}}
RETRIES = [(), ("plain",), ("plain",), ("fresh",), ("plain", "fresh"), ("plain", "plain")]
ALONE = Plan(retries=("plain",))


@dataclass(frozen=True, kw_only=True)
class Settings:
    seed: int = 1  # That of the first program. The others follow.
    programs: int | None = None
    workflows: int | None = None  # No further program begins after this many.
    points: int | None = None  # At how many points to interrupt a program. None: at all.
    kinds: frozenset[str] = KINDS
    mends: tuple[str, ...] = MENDS  # What operators do.
    only_mending: bool = False
    at_once: int = 24
    patience_seconds: float = 60
    until: str | None = None  # Stop at a violation of this kind.


@dataclass
class Report:
    counts: Counter = field(default_factory=Counter)
    violations: Counter = field(default_factory=Counter)  # How many workflows had each kind.
    failures: list[str] = field(default_factory=list)
    on_failure: Callable[[str], object] = str  # Gets each failure as soon as it is found.

    def fail(self, text):
        self.failures.append(text)
        self.on_failure(text)

    def add(self, program, user, twin=None):
        """Judge a workflow. Its *twin* is another one that must have had the same effects."""
        ledger = user.ledger
        is_mended = bool(user.plan.mends)
        found = list(dict.fromkeys(_judged(program, user)))
        found += differences(twin.ledger, ledger) if twin else ()
        actions = ledger.is_cancelled + len(ledger.endings) - 1 - ledger.fresh_starts
        self.counts.update({
            "workflows": 1,
            "wrong workflows": int(bool(found)),
            "compared with a twin": int(twin is not None),
            "with children that are workflows": int(any(each.piece for each in ledger.runs)),
            "with an operator": int(is_mended),
            "with two versions": int(len(user.plan.versions) > 1),
            "runs": len(ledger.runs),
            "refused runs": sum(each.is_refused for each in ledger.runs),
            "restarts": sum(each.has_restarted for each in ledger.runs),
            "calls": len(ledger.calls),
            "calls that compensate": sum(bool(each.work.undoes) for each in ledger.calls),
            "with an unfinished compensation": int(has_unfinished_compensation(ledger)),
            "cut-offs": sum(each.is_cut_off for each in ledger.runs),
            "cancels": int(ledger.is_cancelled),
            "cancels and retries by filter": user.plan.by_filter * actions,
            "plain retries": len(ledger.endings) - 1 - ledger.fresh_starts,
            "retries from the first step": ledger.fresh_starts,
            "steps_changed" if ledger.mix_ups else ledger.endings[-1].status.split(",")[0]: 1,
        })  # fmt: skip
        self.violations.update({kind for kind, _ in found})
        if found:
            lines = [f"seed {program.seed}, {user.plan}", *map(": ".join, found)]
            self.fail("\n".join([*lines, "", program.source, "", *ledger.lines]))

    def text(self, failures=1):
        """The shortest *failures*, and the counts."""
        counts = [f"{count:>9,} {name}" for name, count in self.counts.items()]
        counts += [f"{count:>9,} wrong: {name}" for name, count in self.violations.most_common()]
        return "\n\n".join([*sorted(self.failures, key=len)[:failures], "\n".join(counts)])


def _judged(program, user):
    if user.plan.follows_advice:
        return user.ledger.verdicts
    if user.plan.mends:
        return violations_of_mending(user.ledger)
    return violations(user.ledger, program.style)


def run_trials(settings, report=None, kind=None):
    report = report or Report()
    with _watching_logs(report):
        _run_on_cluster((kind or Trials)(settings, report))
    return report


def _run_on_cluster(trials):
    with MemoryCluster() as cluster:
        trials.serve(cluster)
        asyncio.run(trials.run(cluster.url))


def plans(program, points, settings):
    """The plans for a program that has passed this many *points* when it was left alone."""
    dice = random.Random(program.seed)
    for plan in _interruptions(dice, program, points, settings):
        is_mixed = len(program.sources) > 1 and not plan.replays and dice.random() < 0.8
        # After a crash, the patched code would take the old path, which "removed" lacks.
        other = "removed" if not plan.cuts and dice.random() < 0.3 else "old"
        yield replace(
            plan,
            cuts=plan.cuts[:1] if is_mixed else plan.cuts,  # Each crash uses an attempt.
            versions=(other, "patched") if is_mixed else plan.versions,
            calls_directly="piece" in program.kinds and dice.random() < 0.25,
            by_filter=BY_FILTER in settings.kinds and dice.random() < 0.4,
        )


def _interruptions(dice, program, points, settings):
    yield Plan(replays=True, retries=dice.choice(RETRIES))
    for point in dice.sample(range(points), min(points, settings.points or points)):
        again = (point + dice.randint(1, 6),) * (dice.random() < 0.25)
        yield Plan(cuts=(point, *again), retries=dice.choice(RETRIES))
        if program.style not in SHUFFLES and dice.random() < 0.5:
            cuts = dice.choice([(), (), (point,), (point + dice.randint(-2, 4),)])
            yield Plan(dice.random() < 0.2, cuts, point, dice.choice(RETRIES))
        if len(program.sources) > 1 and dice.random() < 0.5:
            yield Plan(retries=dice.choice(RETRIES))


def twins(program, settings):
    """The plans that must give the same effects as `ALONE`."""
    if program.is_steady and "piece" in program.kinds:
        yield replace(ALONE, calls_directly=True)
    if program.is_steady and BY_FILTER in settings.kinds:
        yield replace(ALONE, by_filter=True)


@contextlib.contextmanager
def _watching_logs(report):
    """Drop what planned failures log. Any other error in a loop or in the node is a failure."""

    def report_error(record):
        if record.levelno >= logging.ERROR and not probe.is_planned(record.exc_info):
            report.violations[f"error of {record.name}"] += 1
            report.fail(logging.Formatter().format(record))

    ours, of_loops = logging.getLogger("quorate"), logging.getLogger("asyncio")
    handler = logging.Handler()
    handler.addFilter(report_error)
    with contextlib.ExitStack() as stack, warnings.catch_warnings():
        warnings.filterwarnings("ignore", "coroutine 'as_completed.* was never awaited")
        gc.collect()  # What earlier tests have left does not count.
        stack.callback(ours.setLevel, ours.level)
        ours.setLevel(logging.CRITICAL)
        for of_node in map(logging.getLogger, ("quorate.cluster", "quorate.gateway")):
            stack.callback(of_node.setLevel, of_node.level)
            of_node.setLevel(logging.ERROR)
            stack.callback(of_node.removeHandler, handler)
            of_node.addHandler(handler)
        stack.callback(of_loops.removeFilter, report_error)
        of_loops.addFilter(report_error)
        yield
        gc.collect()  # A branch logs its unread exception when it is freed.


async def _newer_piece(context: Context, place: LongerPlace, items: set[Item]) -> None:
    """It is only submitted. The workers' own handlers drop the new field."""


def _root_of(context):
    return context.tenant.partition(".")[0]


class Trials:
    generate = staticmethod(generate)
    options = OPTIONS  # Those of all handlers.

    def __init__(self, settings, report):
        self.report = report
        self._settings = settings
        self._users = {}  # By the id of the workflow, which is the tenant of its tasks.
        self._versions = {}  # By the same id.
        self._handlers = {}
        self._room = asyncio.Semaphore(settings.at_once)

    @contextlib.contextmanager
    def _running(self, context, items, place=None):
        """Yields a function that runs the handler, or else the piece at *place*."""
        user = self._users[_root_of(context)]
        place = place or Place("", "handler", [], context.last_checkpoint or 0)
        run, version = Probe(user, context, piece=place.label, turn=place.turn), user.next_version()
        code = self._versions[_root_of(context)][version]
        with run.handling(version):
            yield lambda: run.enter(code, items, place.function, place.variables)

    def serve(self, cluster):
        async def in_async(context: Context, items: set[Item]) -> None:
            with self._running(context, items) as enter:
                await enter()

        def in_plain(context: Context, items: set[Item]) -> None:
            with self._running(context, items) as enter:
                enter()

        async def async_piece(context: Context, place: Place, items: set[Item]) -> None:
            with self._running(context, items, place) as enter:
                await enter()

        def plain_piece(context: Context, place: Place, items: set[Item]) -> None:
            with self._running(context, items, place) as enter:
                enter()

        async def child(context: Context, label: str, options: dict) -> str:
            user = self._users[_root_of(context)]
            parent = [each for each in user.ledger.runs if each.task_id == context.parent]
            turn = next(each.turn for each in reversed(parent) if label in each.awaited)
            run = Probe(user, context, piece=parent[0].piece, turn=turn, is_child=True)
            options = {name: tuple(e) if type(e) is list else e for name, e in options.items()}
            return await run.work(label, **options)

        @middleware
        def notice_mix_ups(context):
            try:
                yield
            except Exception as error:
                if "steps_changed" in str(error):
                    self._users[_root_of(context)].on_mix_up(context.lease_token, str(error))
                raise

        self._cluster = cluster
        self._child = task("child", **self.options)(child)
        for replays in (False, True):
            own = self._handlers[replays] = {}
            for style in ("async", "plain", *self._settings.kinds.intersection(SHUFFLES)):
                matching = {"match_steps": "inputs"} if style == "shuffle_by_inputs" else {}
                declare = task(f"{style}.{replays}", **self.options, **matching)
                own[style] = declare(in_plain if style == "plain" else in_async)
            own["async piece"] = task(f"async.piece.{replays}", **self.options)(async_piece)
            own["plain piece"] = task(f"plain.piece.{replays}", **self.options)(plain_piece)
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
            program = self.generate(seed, self._settings.kinds)
            self.report.counts["programs"] += 1
            await self._try_program(program)

    async def _try_program(self, program):
        versions = {name: self._compiled(program, name) for name in program.sources}
        if (alone := await self._try(program, versions, 0, ALONE)) is None:
            return
        others = [(each, alone) for each in twins(program, self._settings)]
        others += [(each, None) for each in plans(program, alone.points, self._settings)]
        if self._settings.only_mending:
            others.clear()
        others += [(each, None) for each in mending_plans(program, alone, self._settings)]
        tries = (self._try(program, versions, n, *each) for n, each in enumerate(others, 1))
        await asyncio.gather(*tries)

    def _compiled(self, program, version):
        names = {"asyncio": asyncio, "suppress": contextlib.suppress, "StepFailed": StepFailed}
        names |= {each: getattr(probe, each) for each in ("list_items", "group_items", "is_even")}
        names |= {"contextlib": contextlib, "child": self._child, "__name__": "generated"}
        names["TaskGroup"] = asyncio.TaskGroup
        exec(compile(program.sources[version], f"<seed {program.seed}>", "exec"), names)  # noqa: S102
        return names

    @staticmethod
    def id_of(program, number):
        return str(uuid.UUID(int=program.seed << 16 | number))

    def _user(self, task_id, plan):
        given = self._client, task_id, plan
        return Operator(*given, self._cluster, self.report.counts) if plan.mends else User(*given)

    async def _try(self, program, versions, number, plan, twin=None):
        """Run and judge one workflow. Returns its user, or None if the trials are over."""
        async with self._room:
            if self._has_found:
                return None
            task_id, handlers = self.id_of(program, number), self._handlers[plan.replays]
            user = self._users[task_id] = self._user(task_id, plan)
            # A worker reckons with a crash of its run if the task has a process or a timeout.
            limit = {"timeout": 600} if len(plan.versions) > 1 else {}
            piece = handlers["plain piece" if program.style == "plain" else "async piece"]
            piece = piece.using(**limit)
            newer = task(piece.name, **self.options)(_newer_piece) if plan.mends else None
            self._versions[task_id] = {name: Code(e, piece, newer) for name, e in versions.items()}
            handler = handlers[program.style].using(id=task_id, tenant=task_id, **limit)
            await self._client.submit(handler, {Item(name) for name in "xyz"})
            await user.follow(self._settings.patience_seconds)
        self.report.add(program, user, twin)
        user.ledger.lines.clear()
        return user

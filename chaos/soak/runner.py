"""Runs a soak test.

It injects scheduled faults under traffic, waits until the cluster has recovered and the queues are
empty, and then runs all checkers.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any, ClassVar

from quorate.base.errors import QuorateError
from quorate.chaos.checkers import CHECKERS, Evidence, check
from quorate.chaos.checkers.accounting import FINAL, account
from quorate.chaos.checkers.verdicts import Status, Verdict, worst
from quorate.chaos.experiments import Setting
from quorate.chaos.lab import runner
from quorate.chaos.lab.cluster import Expectation, OutputLine
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.runner import DEFAULT_SITE, ClusterSite, check_unfinished, was_cancelled
from quorate.chaos.lab.saga_tasks import DELIVERY
from quorate.chaos.soak.clients import Client, place_orders
from quorate.chaos.soak.effective_faults import ineffective_faults, without_ineffective
from quorate.chaos.soak.injector import Injector
from quorate.chaos.soak.schedule import PlannedFault, draw
from quorate.chaos.soak.workers import RecordedWorker
from quorate.client.client import Client as Reader

PROMISES = tuple(checker.name for checker in CHECKERS if checker.name != "witness")
CLIENTS, WORKERS = 10, 3
REQUESTS_PER_SECOND = 120.0  # The maximum rate of all clients together.
# Maximum number of requests in a run, to limit the history's size. A long run lowers its request
# rate to stay within this number.
REQUESTS_MAX = 300_000
RESTART_SECONDS = 120.0  # Time limit for all processes to restart, even on a busy host.
DRAIN_SECONDS = 120.0
POLL_SECONDS = 0.5
TRACEBACK = "Traceback (most recent call last)"
FINISHED = "the soak runs to its end"
SETTING = Setting(workers=3, has_sagas=True)


@dataclass(frozen=True, kw_only=True)
class SoakResult:
    """The result of a soak test, with everything that the run recorded."""

    seed: int
    seconds: float
    place: ClusterSite
    setting: Setting
    schedule: Sequence[PlannedFault]
    left_out: Mapping[str, str]  # Kinds of faults that could not be injected, and why.
    verdicts: Mapping[str, Verdict]
    expectations: Sequence[Expectation]
    story: Sequence[OutputLine]
    evidence: Evidence
    logs: Mapping[str, str] = field(default_factory=dict)
    began: float = 0.0  # Unix time at which the run's clock was 0.

    @property
    def status(self) -> Status:
        """The worst verdict, but `inconclusive` instead of `held` if an expectation is unmet."""
        status = worst(self.verdicts[name] for name in PROMISES)
        are_all_met = all(expectation.is_met for expectation in self.expectations)
        return Status.INCONCLUSIVE if status is Status.HELD and not are_all_met else status

    def summary(self) -> dict[str, Any]:
        """Counts and verdicts as JSON."""
        operations: dict[str, Counter[str]] = defaultdict(Counter)
        for row in self.evidence.rows:
            operations[row.f][row.type] += 1
        faults: dict[str, Counter[str]] = defaultdict(Counter)
        for fault in self.evidence.faults:
            faults[fault.name]["times"] += 1
            faults[fault.name].update(fault.bites)
        return {
            "soak": self.place.target,
            "seed": self.seed,
            "seconds": self.seconds,
            "verdict": self.status.word,
            "operations": {"total": len(self.evidence.rows)} | _as_dicts(operations),
            "events": len(self.evidence.events),
            "tasks": dict(Counter(map(str, (self.evidence.final or {}).values()))),
            "faults": {"total": len(self.evidence.faults)} | _as_dicts(faults),
            "toothless": dict(Counter(fault.name for fault in ineffective_faults(self.evidence))),
            "scheduled": dict(Counter(planned.kind for planned in self.schedule)),
            "left_out": dict(self.left_out),
            "verdicts": {
                name: verdict.as_json()
                for name, verdict in self.verdicts.items()
                if name in PROMISES
            },
            "unmet": [item._asdict() for item in self.expectations if not item.is_met],
        }


class SoakLab(Lab):
    """A `Lab` that lists all tasks to get their statuses: there are too many to fetch each one."""

    start_seconds: ClassVar[float] = RESTART_SECONDS

    async def _drain(self) -> None:
        """Wait up to `DRAIN_SECONDS` for all tasks to end, then record their statuses."""
        until = self.now() + DRAIN_SECONDS
        async with Reader(",".join(self.target.urls.values())) as reader:
            while True:
                if not await _are_any_waiting(reader) or self.now() > until:
                    break
                await asyncio.sleep(POLL_SECONDS)
        await self.read_statuses()

    async def read_statuses(self) -> None:
        """Record the current status of every task.

        Raises:
            QuorateError: no node answers.
        """
        rows = self.recorder.history()
        submitted = {row.task_id for row in rows if row.f == "submit" and row.task_id is not None}
        async with Reader(",".join(self.target.urls.values())) as reader:
            statuses = {
                task["id"]: task["status"]
                async for task in reader.tasks()
                if task["parent"] is None and task["type"] != DELIVERY
            }
            workers = [
                {name: worker[name] for name in ("name", "status", "queues", "current_tasks")}
                for worker in await reader.workers()
                if worker["status"] != "lost"
            ]
        # Include tasks whose submission failed, to check that they do not exist. Also include
        # listed tasks that no client submitted, unless the cluster creates such tasks itself.
        self.final = {task_id: statuses.get(task_id) for task_id in submitted | statuses.keys()}
        unfinished = Counter(
            status for status in self.final.values() if status is not None and status not in FINAL
        )
        self.say(account(self.evidence()).describe())
        if unfinished:
            self.say(f"unfinished tasks: {dict(unfinished)}; workers: {workers}")


async def _are_any_waiting(reader: Reader) -> bool:
    depths = [queue["depth"] for queue in await reader.queues()]
    return any(count for depth in depths for status, count in depth.items() if status not in FINAL)


async def soak(
    narrate: Callable[[OutputLine], None],
    *,
    seconds: float,
    seed: int,
    place: ClusterSite = DEFAULT_SITE,
    on_cancel: Callable[[SoakResult], None] = lambda _result: None,
) -> SoakResult:
    """Start a cluster, inject faults for *seconds*, and check the history.

    If the soak is cancelled after the cluster has started, *on_cancel* gets what it recorded.

    Raises:
        Unsupported: this host does not support the target.
    """
    schedule = draw(seed, seconds)
    with runner.create_target(SETTING, place) as target:
        lab = SoakLab(target, narrate, seed=seed, setting=SETTING)
        injector = Injector(lab)
        async with lab:
            began = time.time() - lab.now()
            is_cancelled = await was_cancelled(lab, _run_steps(lab, injector, schedule, seconds))
            logs = target.logs()
        lab.say("checking the history")
    _expect_faults(lab, injector)
    _expect_no_tracebacks(lab, logs)
    evidence = lab.evidence()
    result = SoakResult(
        seed=seed,
        seconds=seconds,
        place=place,
        setting=SETTING,
        schedule=schedule,
        left_out=injector.left_out,
        verdicts=(check_unfinished if is_cancelled else check)(without_ineffective(evidence)),
        expectations=lab.expectations,
        story=lab.story,
        evidence=evidence,
        logs=logs,
        began=began,
    )
    if is_cancelled:
        on_cancel(result)
        raise asyncio.CancelledError
    return result


async def _run_steps(
    lab: SoakLab, injector: Injector, schedule: Sequence[PlannedFault], seconds: float
) -> None:
    try:
        await _run(lab, injector, schedule, seconds)
    except* Exception as group:  # noqa: BLE001 - still check what was recorded so far.
        _record_errors(lab, group)
    if lab.final is None:
        with contextlib.suppress(TimeoutError, QuorateError):
            await lab.read_statuses()


async def _run(
    lab: SoakLab, injector: Injector, schedule: Sequence[PlannedFault], seconds: float
) -> None:
    lab.say(f"{len(schedule)} faults in {seconds:g} s, drawn from seed {lab.seed}")
    pause = CLIENTS / min(REQUESTS_PER_SECOND, REQUESTS_MAX / seconds)
    workers = [RecordedWorker(lab, n, lease_seconds=SETTING.lease_seconds) for n in range(WORKERS)]
    clients = [Client(lab, n, pause_seconds=pause) for n in range(CLIENTS)]
    async with _running(worker.run() for worker in workers):
        try:
            async with _running([place_orders(lab, pause), *(client.run() for client in clients)]):
                began = lab.now()
                await injector.run(schedule, began=began)
                await asyncio.sleep(max(0.0, began + seconds - lab.now()))
        except* Exception as group:  # noqa: BLE001 - still check the acknowledged tasks.
            _record_errors(lab, group)
        await lab.settle()


def _record_errors(lab: Lab, group: BaseExceptionGroup[BaseException]) -> None:
    """Record each error in *group* and its nested groups as a reason why the soak ended early."""
    for error in group.exceptions:
        if isinstance(error, BaseExceptionGroup):
            _record_errors(lab, error)
        else:
            why = str(error) if isinstance(error, TimeoutError | QuorateError) else ""
            lab.expect(FINISHED, why or repr(error), is_met=False)


def _expect_faults(lab: Lab, injector: Injector) -> None:
    """Record whether faults were injected, including every kind that this host can support."""
    reasons = "; ".join(f"{kind}: {why}" for kind, why in sorted(injector.left_out.items()))
    withheld = injector.withheld - injector.done.keys()
    lab.expect(
        "every planned kind of fault is injected, unless this host cannot support it",
        f"{injector.done.total()} injected; left out at least once: {reasons or 'none'}",
        is_met=bool(injector.done) and not withheld,
    )


def _expect_no_tracebacks(lab: Lab, logs: Mapping[str, str]) -> None:
    """Record whether the nodes' logs are free of tracebacks, which indicate unhandled errors."""
    counts = {node: logs.get(node, "").count(TRACEBACK) for node in lab.target.nodes}
    text = ", ".join(f"{node}: {count}" for node, count in counts.items() if count)
    lab.expect("no node logs a traceback", text or "none", is_met=not text)


@asynccontextmanager
async def _running(parts: Iterable[Coroutine[Any, Any, None]]) -> AsyncIterator[None]:
    """Run the coroutines in the background. If one of them raises, abort the `with` block."""
    async with asyncio.TaskGroup() as group:
        tasks = [group.create_task(part) for part in parts]
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()


def _as_dicts(counted: Mapping[str, Mapping[str, int]]) -> dict[str, dict[str, int]]:
    return {name: dict(counts) for name, counts in sorted(counted.items())}

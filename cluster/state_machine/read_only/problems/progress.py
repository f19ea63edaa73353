"""Judges whether the work that is due gets done, and otherwise finds what is in its way.

A run is *quiet* while it shows no progress, output or step. It is *late* once it has been quiet for
longer than a *bound*, which follows from the earlier runs of its queue and type. The gateway turns
the findings into messages.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable
from itertools import islice
from typing import Final, NamedTuple

from quorate.base.values.new_task import NO_EXTRAS
from quorate.cluster.state_machine.model import PENDING
from quorate.cluster.state_machine.read_only.problems import history
from quorate.cluster.state_machine.read_only.problems.census import (
    CHUNK,
    Problems,
    Subject,
    Tally,
    Viewpoint,
    Work,
    chunks,
    tally_of,
)
from quorate.cluster.state_machine.read_only.problems.history import Flow, Runs, Slowdown
from quorate.cluster.state_machine.read_only.problems.observations import Observations, Running
from quorate.cluster.state_machine.records import keys
from quorate.cluster.state_machine.records.limiters import Limiter, LimiterKey
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task, key_of
from quorate.cluster.state_machine.schedules.records import Overlap, Schedules
from quorate.cluster.state_machine.statistics.records import Key
from quorate.cluster.state_machine.workflows.records import Workflows

STALLED: Final = "stalled"
LONG_RUNS: Final = "long_runs"
SLOW_RUNS: Final = "slow_runs"
BACKLOG: Final = "backlog"
# What may be in the way, besides the scopes of a `LimiterKey`.
SLOTS: Final = "slots"
KEY: Final = "key"

BOUND_MIN_MS: Final = 120_000
NO_HISTORY_MS: Final = 3_600_000
BACKLOG_MS: Final = 60_000  # A shorter wait for a slot is not reported.
_GROWING_MS: Final = 5_000  # The same for a queue that is growing.
_TREND_MS: Final = history.TREND_MINUTES * 60_000
BOUND_FACTOR: Final = 3
# Many runs must be late to stall a queue. So a few earlier outliers do not excuse them.
_STALL_PERCENTILE: Final = 99
_ERROR_AFTER_MS: Final = 300_000
_ANCESTORS_MAX: Final = 8
_RUN_WORK: Final = 6


class Obstacle(NamedTuple):
    """Something that due tasks wait for, and that has made no progress for too long."""

    kind: str  # `SLOTS`, `KEY`, or the scope of a limiter.
    name: str  # Of the named limit, or the ordering key.
    holders: tuple[Task, ...]  # Those of the tasks that hold it that the reader may see.
    quiet_ms: int
    bound_ms: int
    usual_ms: int | None = None  # The median run of the holders, if they have a history.
    place: str | None = None  # Where the first holder stands.
    is_retrying: bool = False
    has_runs: bool = True  # If false, nothing holds the slots, and yet no worker takes a task.
    is_paused: bool = False


class Stall(Tally):
    """The tasks of a queue that wait for obstacles of one kind."""

    def __init__(self) -> None:
        super().__init__()
        self.obstacles: dict[str, Obstacle] = {}  # By their first holder.

    @property
    def worst(self) -> Obstacle:
        """The obstacle that has been quiet for longest."""
        return max(self.obstacles.values(), key=lambda obstacle: obstacle.quiet_ms)

    def is_error(self, now_ms: int) -> bool:
        """Whether it has lasted much longer than it took to notice it."""
        worst, waited_ms = self.worst, now_ms - (self.since_ms or 0)
        is_old = worst.quiet_ms - worst.bound_ms >= max(_ERROR_AFTER_MS, worst.bound_ms)
        return is_old and waited_ms >= _ERROR_AFTER_MS


class LongRuns(Tally):
    """The runs of one queue and type that take too long, or its tasks that repeat for too long."""

    def __init__(self) -> None:
        super().__init__()
        self.quiet_ms = 0  # Of the oldest run.
        self.longest_ms: int | None = None  # Of the earlier runs.
        self.place: str | None = None  # Where the oldest run stands.
        self.waiting: dict[str, None] = {}  # The workflows and other tasks that wait for them.
        self.schedules: dict[str, None] = {}  # Those that start no other run meanwhile.


class Backlog(Tally):
    """The tasks of a queue that wait for slots, limits or keys, while work flows."""

    def __init__(self) -> None:
        super().__init__()
        self.causes: Counter[tuple[str, str]] = Counter()  # By `Obstacle.kind` and a limit's name.
        self.flow = Flow(0)
        self.is_growing = False
        # If no run has ended lately: how long its tasks take, by the history of those that run.
        self.usual_wait_ms: int | None = None
        self.old_runs: Obstacle | None = None  # If they have had all slots for the whole trend.

    @property
    def cause(self) -> tuple[str, str]:
        """What most of the tasks wait for."""
        return self.causes.most_common(1)[0][0]


class SlowRuns(Tally):
    """The newest runs of one queue and type."""

    def __init__(self, slowdown: Slowdown, flow: Flow) -> None:
        super().__init__()
        self.count, self.since_ms = slowdown.runs, slowdown.since_ms
        self.slowdown, self.flow = slowdown, flow


class Judge:
    """Finds stalls, backlogs and slow runs in one count. Call `prepare` first."""

    def __init__(
        self,
        view: Viewpoint,
        problems: Problems,
        observations: Observations,
        running: list[Running],
    ) -> None:
        self.observations = observations
        self.has_assumed = False  # Whether a run might be late, if the node had seen all of it.
        self.work = 0  # Callers reset this, and then report it as their own work.
        self._view, self._problems = view, problems
        self.running = running
        self._runs: dict[Key, Runs] = {}
        self._slots_used: Counter[str] = Counter()  # By queue.
        self._slot_holders: dict[str, list[list[Running]]] = {}  # Of each queue's full workers.
        self._flows: dict[str, Flow] = {}
        self._by_worker: dict[int, list[Running]] = {}
        self._by_limiter: dict[LimiterKey, list[Running]] = {}
        self._percentiles: dict[tuple[Key, int], int | None] = {}  # The cache of `_earlier_ms`.
        # What was judged already: by a limiter's key, a partition and type, or a key holder's id.
        self._obstacles: dict[Hashable, Obstacle | None] = {}

    def prepare(self) -> Work:
        """Index the running tasks, and read the statistics."""
        view, state = self._view, self._view.state
        older: dict[Key, None] = {}
        for chunk in chunks(self.running):
            for run in chunk:
                spec = run.task.spec
                self._by_worker.setdefault(run.worker_number, []).append(run)
                limiters = state.flow.limiters_of(spec) if spec.has_limiters else ()
                for limiter, _ in limiters:
                    self._by_limiter.setdefault(limiter.key, []).append(run)
                self._slots_used[spec.queue] += 1
                if run.ran_ms >= history.SLOW_MS:
                    older[spec.queue, spec.type] = None
            yield _RUN_WORK * len(chunk)
        self._runs = yield from history.read_runs(view, list(older))
        counts = {queue: 0 for queue, _ in self._runs}
        counts |= {
            q.name: q.by_status[PENDING] for q in state.tables.queues if q.by_status[PENDING]
        }
        self._flows = yield from history.read_flows(view, counts)

    def has_grown(self, queue: str) -> bool:
        """Whether the pending tasks of *queue* have grown for minutes."""
        return queue in self._flows and self._flows[queue].has_grown

    def obstacle_of(self, task: Task) -> Obstacle | None:
        """What stalls a pending task that has workers. A pause or a rate does not."""
        state, spec = self._view.state, task.spec
        limiters = state.flow.limiters_of(spec) if spec.has_limiters else ()
        now_ms = self._view.cluster_ms
        closed = [(limit, units) for limit, units in limiters if not limit.admits(units, now_ms)]
        if not closed:
            return self._of_slots(spec, self._view.due_since_ms(task))
        if any(limit.paused_until_ms is not None or limit.concurrency == 0 for limit, _ in closed):
            return None
        full = [self._of_limiter(limit) for limit, units in closed if not limit.has_capacity(units)]
        return next(filter(None, full), None)

    def stall_behind(self, obstacle: Obstacle, queue: str) -> Stall:
        """Record *obstacle* in the tally for the tasks of *queue* that wait for it; return that."""
        # All ordering keys of a queue share one tally, so their names are left out.
        name = f"{obstacle.kind} {'' if obstacle.kind == KEY else obstacle.name}"
        stall = tally_of(self._problems, Subject(STALLED, queue, name=name), Stall)
        stall.obstacles[obstacle.holders[0].id if obstacle.holders else ""] = obstacle
        return stall

    def check_retrying_key(self, task: Task, failing_since_ms: int, *, is_deliberate: bool) -> None:
        """Judge a task that holds a key while it retries. Nobody knows how long polling takes."""
        bound_ms = NO_HISTORY_MS if is_deliberate else BOUND_MIN_MS
        quiet_ms = self._view.wall_ms - failing_since_ms
        if quiet_ms >= bound_ms:
            key = key_of(task) or ""
            self._add_line(task, Obstacle(KEY, key, (task,), quiet_ms, bound_ms, is_retrying=True))

    def add_paused_key(self, task: Task, paused_ms: int) -> None:
        """Report the tasks behind the key of a task that has a pause. Only a person ends that."""
        quiet_ms, key = self._view.wall_ms - paused_ms, key_of(task) or ""
        self._add_line(task, Obstacle(KEY, key, (task,), quiet_ms, bound_ms=0, is_paused=True))

    def is_in_way(self, holder: Task) -> bool:
        """Whether *holder* is late with its key, which is reported if tasks wait for that."""
        return holder.id in self._obstacles and keys.is_awaited(holder)

    def conclude(self) -> Work:
        """Judge the runs, after all lists of waiting tasks were counted."""
        oldest_ms: dict[Key, int] = {}
        for chunk in chunks([run for run in self.running if self._view.sees(run.task.spec.queue)]):
            for run in chunk:
                key: Key = run.task.spec.queue, run.task.spec.type
                oldest_ms[key] = max(oldest_ms.get(key, 0), run.ran_ms)
                if run.task.has_key and (late := self._if_late(KEY, key_of(run.task) or "", [run])):
                    self._add_line(run.task, late)
            yield _RUN_WORK * len(chunk)
        yield from self._long_runs()
        for key, runs in self._runs.items():
            slowdown = runs.slowdown(self._view.wall_ms, oldest_ms.get(key, 0))
            if slowdown is not None and self._view.sees(key[0]):
                self._problems[Subject(SLOW_RUNS, *key)] = SlowRuns(slowdown, self._flows[key[0]])
            yield _RUN_WORK * len(runs.periods)

    def judge_backlogs(self) -> Work:
        """Keep the backlogs that are worth reporting."""
        for subject, tally in list(self._problems.items()):
            self.work = 1
            if isinstance(tally, Backlog) and not self._judge_backlog(subject.queue, tally):
                del self._problems[subject]
            yield self.work

    def _earlier_ms(self, spec: SharedSpec, percent: int) -> int | None:
        """A percentile of the earlier runs, or the longest step if longer; None without history."""
        key = spec.queue, spec.type
        if (key, percent) not in self._percentiles:
            ran_ms = self._runs.get(key, Runs()).percentile_ms(percent)
            step_ms = self.observations.longest_step_ms(self._view, key)
            self._percentiles[key, percent] = max(ran_ms or 0, step_ms) if step_ms else ran_ms
        return self._percentiles[key, percent]

    def _bound_ms(self, run: Running, percent: int) -> int:
        earlier_ms = self._earlier_ms(run.task.spec, percent)
        if earlier_ms is None:
            return NO_HISTORY_MS
        return max(BOUND_MIN_MS, BOUND_FACTOR * earlier_ms)

    def _if_late(self, kind: str, name: str, runs: Iterable[Running]) -> Obstacle | None:
        """An obstacle if all *runs* are late. The end of any one would let a waiting task start."""
        late = []
        for run in runs:
            self.work += 1
            if run.quiet_ms < self._bound_ms(run, _STALL_PERCENTILE):
                return None
            late.append(run)
        if not late:
            return None
        late.sort(key=lambda run: -run.quiet_ms)
        newest = late[-1]
        seen = tuple(run.task for run in late if self._view.sees(run.task.spec.queue))
        usual_ms = self._earlier_ms(seen[0].spec, 50) if seen else None
        bound_ms = self._bound_ms(newest, _STALL_PERCENTILE)
        place = place_of(self._view, seen[0]) if seen else None
        return Obstacle(kind, name, seen, newest.quiet_ms, bound_ms, usual_ms, place)

    def _of_limiter(self, limiter: Limiter) -> Obstacle | None:
        scope, name, _tenant = key = limiter.key
        if key not in self._obstacles:
            self._obstacles[key] = self._if_late(scope, name, self._by_limiter.get(key, ()))
        return self._obstacles[key]

    def _of_slots(self, spec: SharedSpec, due_ms: int) -> Obstacle | None:
        key = spec.partition_key, spec.type
        if key in self._obstacles:
            return self._obstacles[key]
        partition = self._view.state.ready.partitions[spec.partition_key]
        pools = [pool for pool in partition.pools.values() if spec.type not in pool.barred]
        groups = [group for pool in pools for group in pool.groups if group.serves(spec.type)]
        workers = [worker for group in groups for worker in group.members.values()]
        self.work += len(workers)
        runs = [run for worker in workers for run in self._by_worker.get(worker.number, ())]
        if any(group.available.first and not group.node.is_suspended for group in groups):
            obstacle = None  # It waits for units that are saved, or for a batch.
        elif runs:
            obstacle = self._if_late(SLOTS, "", runs)
            self._slot_holders.setdefault(spec.queue, []).append(runs)
        else:  # The workers are blocked, or do not ask for tasks.
            flow = self._flows.get(spec.queue, Flow(0))
            now_ms = self._view.wall_ms
            joined_ms = min([worker.started_at_ms for worker in workers], default=now_ms)
            quiet_ms = now_ms - max(due_ms, joined_ms, flow.last_active_ms)
            obstacle = None
            if quiet_ms >= BOUND_MIN_MS:
                obstacle = Obstacle(
                    SLOTS, "", holders=(), quiet_ms=quiet_ms, bound_ms=BOUND_MIN_MS, has_runs=False
                )
        return self._obstacles.setdefault(key, obstacle)

    def _add_line(self, holder: Task, obstacle: Obstacle) -> None:
        """Count the tasks that wait for the key of *holder* as stalled, unless they are already."""
        queue = holder.spec.queue_record
        line = queue.keys[obstacle.name].waiting
        is_new = self._obstacles.setdefault(holder.id, obstacle) is obstacle
        if is_new and line is not None and line.first is not None and self._view.may_start(queue):
            stall = self.stall_behind(obstacle, queue.name)
            stall.add_line(line, self._view.due_since_ms(line.first))

    def _long_runs(self) -> Work:
        view = self._view
        stalls = [tally for tally in self._problems.values() if isinstance(tally, Stall)]
        holders = {
            task.id: None
            for stall in stalls
            for obstacle in stall.obstacles.values()
            for task in obstacle.holders
        }
        for run in self.running:
            spec = run.task.spec
            if run.ran_ms < BOUND_MIN_MS or is_overdue(run.task) or not view.sees(spec.queue):
                continue
            if run.quiet_ms >= self._bound_ms(run, 100):
                waiting, schedules = held_up_by(view, run.task)
                # A run that a stall names already is reported again only if more waits for it.
                if waiting or schedules or run.task.id not in holders:
                    self._add_long_run(run, waiting, schedules)
            elif run.is_assumed:
                self.has_assumed |= run.ran_ms >= self._bound_ms(run, 100)
            yield _RUN_WORK

    def _add_long_run(self, run: Running, waiting: list[str], schedules: list[str]) -> None:
        spec = run.task.spec
        tally = tally_of(self._problems, Subject(LONG_RUNS, spec.queue, spec.type), LongRuns)
        tally.add(run.task, 1, self._view.wall_ms - run.ran_ms)
        if tally.task_id == run.task.id:
            tally.quiet_ms, tally.longest_ms = run.quiet_ms, self._earlier_ms(spec, 100)
            tally.place = place_of(self._view, run.task)
        tally.waiting.update(dict.fromkeys(waiting))
        tally.schedules.update(dict.fromkeys(schedules))

    def _judge_backlog(self, queue: str, backlog: Backlog) -> bool:
        """Complete *backlog* from the statistics. Return whether it is worth reporting."""
        flow = backlog.flow = self._flows.get(queue, backlog.flow)
        is_slow = any(Subject(SLOW_RUNS, queue, type_) in self._problems for type_ in backlog.types)
        if is_slow and backlog.cause[0] == SLOTS:  # That problem gives the rates of the queue.
            return False
        waited_ms = self._view.wall_ms - (backlog.since_ms or 0)
        # The samples also count the tasks that have other problems.
        backlog.is_growing = flow.has_grown and 2 * backlog.count >= flow.growth
        if backlog.cause[0] != SLOTS:  # A user has asked for this wait, but not for an endless one.
            return backlog.is_growing
        slots = self._slots_used[queue]
        histories = [self._runs.get((queue, type_), Runs()) for type_ in backlog.types]
        usual_ms = max(runs.percentile_ms(50) or 0 for runs in histories)
        if usual_ms > waited_ms and slots and not flow.ended:  # A longer wait refutes the history.
            backlog.usual_wait_ms = usual_ms * -(-backlog.count // slots)
        backlog.old_runs = None if flow.ended else self._old_runs(queue)
        return waited_ms >= (_GROWING_MS if backlog.is_growing else BACKLOG_MS)

    def _old_runs(self, queue: str) -> Obstacle | None:
        """The runs that hold the slots for *queue*, if all are older than the trend."""
        by_id = {run.task.id: run for runs in self._slot_holders.get(queue, ()) for run in runs}
        self.work += len(by_id)
        ran_ms = min([run.ran_ms for run in by_id.values()], default=0)
        if ran_ms < _TREND_MS:
            return None
        seen = tuple(run.task for run in by_id.values() if self._view.sees(run.task.spec.queue))
        place = next(filter(None, (place_of(self._view, task) for task in seen)), None)
        return Obstacle(SLOTS, "", seen, ran_ms, _TREND_MS, place=place)


def is_overdue(task: Task) -> bool:
    """Whether *task* runs past its timeout. It then counts among the blocked slots."""
    return task.run is not None and task.run.is_overdue


def place_of(view: Viewpoint, task: Task) -> str | None:
    """The line at which a long run of this running task's type stands on its worker, if known."""
    worker = view.state.tables.workers.get((task.run and task.run.worker_id) or "")
    return None if worker is None else dict(worker.places).get(task.spec.type)


def held_up_by(view: Viewpoint, task: Task) -> tuple[list[str], list[str]]:
    """The tasks that wait for *task*, and the schedules that do."""
    state, family = view.state, [task]
    for _ in range(_ANCESTORS_MAX):
        parent = state.tables.tasks.get((family[-1].extras or NO_EXTRAS).parent or "")
        if parent is not None:
            family.append(parent)
    first = state.of(Workflows).dependants.get(task.id)
    dependants = [] if first is None else [step.owner for step in islice(first, CHUNK)]
    waiting = [other for other in (*family[1:], *dependants) if other and not other.status.is_final]
    schedule = state.of(Schedules).by_key.get(family[-1].spec.schedule or "")
    is_held = schedule is not None and schedule.definition.overlap is not Overlap.ALLOW
    return (
        [other.id for other in waiting if view.sees(other.spec.queue)],
        [schedule.name] if schedule and is_held and view.sees(family[-1].spec.queue) else [],
    )

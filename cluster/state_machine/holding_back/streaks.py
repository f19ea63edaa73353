"""Decides which workers are held back. It leases nothing: such a worker changes its worker group.

A broken worker fails quickly, so it always has a free slot, and would use up the attempts of a
whole backlog. Its failures in a row are its *streak*. While some streak is long, each worker that
succeeds with the same `Work` is a *witness*. A success raises its score, a failure halves it, and
at 0 it is no longer a witness. So there is none if all workers fail alike.

A worker is held back if its streak and a witness's score together are too much for chance. It then
gets single tasks, the *probes*, at intervals that double. That ends with its first success, or when
the last witness fails too. If that one leaves instead, as for a restart, the hold lasts for another
`LASTING_MS`, or until there is a new witness.
"""

from __future__ import annotations

from typing import Final

from quorate.base.values.rule_versions import HELD_BACK_FROM, LASTING_HOLDS_FROM
from quorate.cluster.state_machine.holding_back.records import Standing, Standings, Streak
from quorate.cluster.state_machine.model import WorkerStatus
from quorate.cluster.state_machine.records.tasks import Task, TaskRun, batch_of
from quorate.cluster.state_machine.records.workers import Work, Worker
from quorate.cluster.state_machine.state import State

FAILURES_MIN: Final = 10  # From this length, a streak is long.
SCORE_MAX: Final = 10
# The least product of the failures and the score. So one success is enough against a worker that
# fails a hundred tasks while a good run lasts.
EVIDENCE_MIN: Final = 100
# When a service goes down or comes back, the workers do not all notice at once. So only a run that
# began this long after the witness's first success counts against a worker.
SETTLING_MS: Final = 1_000
PROBE_MS_MIN: Final = 1_000
PROBE_MS_MAX: Final = 300_000
LASTING_MS: Final = 600_000
STANDINGS_MAX = 1_000


def failed(state: State, task: Task, run: TaskRun, worker_id: str | None) -> None:
    """Count a run that has failed, or that its worker could not start. A batch counts once."""
    worker, item = _active_worker(state, worker_id), batch_of(task)
    if worker is None or state.machine_version < HELD_BACK_FROM:
        return
    if item is not None and item.first_token != run.lease_token:
        return
    work = _work_of(task)
    standing = _renew_standing(state, work)
    streak = standing.streaks.get(worker.number)
    if streak is None:
        streak = standing.streaks[worker.number] = Streak(work, worker.number)
    streak.failures += 1
    if streak.failures == FAILURES_MIN:
        standing.long_streaks += 1
    score, since_ms = standing.witnesses.get(worker.number, (0, 0))
    if score > 1:
        standing.witnesses[worker.number] = score // 2, since_ms
    else:
        _drop_witness(state, standing, worker)
    if streak.held_ms is None and is_refuted(standing, streak, run.leased_at_ms or 0):
        streak.held_ms = state.now.cluster_ms
        _await_probe(state, streak)
        _emit(state, "worker_held_back", streak)


def is_refuted(standing: Standing, streak: Streak, leased_at_ms: int) -> bool:
    """Whether a witness shows that the worker is to blame for a failed run of its streak."""
    return streak.failures >= FAILURES_MIN and any(
        streak.failures * score >= EVIDENCE_MIN and since_ms + SETTLING_MS <= leased_at_ms
        for score, since_ms in standing.witnesses.values()
    )


def succeeded(state: State, task: Task, worker_id: str | None) -> None:
    """Count a run that has completed its task, or has brought a workflow to its next wait."""
    by_work = state.of(Standings).by_work
    if not by_work:
        return
    standing, worker = by_work.get(_work_of(task)), _active_worker(state, worker_id)
    if standing is None or worker is None:
        return
    _end_streak(state, standing, worker.number)
    if standing.long_streaks:
        if not standing.witnesses:
            _end_holds_at(state, standing, None)
        score, since_ms = standing.witnesses.get(worker.number, (0, state.now.cluster_ms))
        standing.witnesses[worker.number] = min(score + 1, SCORE_MAX), since_ms


def leased(state: State, task: Task, worker: Worker) -> None:
    """If the task is a probe, give its worker no other such task for a while."""
    if worker.probes and (work := _work_of(task)) in worker.probes:
        _await_probe(state, state.of(Standings).by_work[work].streaks[worker.number])


def retired(state: State, worker: Worker) -> None:
    """Forget a worker that takes no more tasks."""
    for standing in list(state.of(Standings).by_work.values()):
        _end_streak(state, standing, worker.number)
        _drop_witness(state, standing, worker, may_last=state.machine_version >= LASTING_HOLDS_FROM)


def next_due_ms(state: State) -> int | None:
    """The cluster time from which the next worker may get a probe, or is no longer held back."""
    streak = state.of(Standings).timers.first
    return None if streak is None else streak.due_ms


def act_if_due(state: State) -> bool:
    """Readmit a worker whose hold is over, or let one whose interval is over get a task."""
    streak = state.of(Standings).timers.first
    if streak is None or (streak.due_ms or 0) > state.now.cluster_ms:
        return False
    if streak.due_ms == streak.ends_ms:
        readmit(state, streak)
    else:
        set_probe(state, streak, None)
    return True


def set_probe(state: State, streak: Streak, probe_ms: int | None) -> None:
    """Set `probe_ms`, and what follows from the streak's times: the timer and the group."""
    timers, worker, work = state.of(Standings).timers, state.sessions[streak.worker], streak.work
    if streak.due_ms is not None:
        timers.remove(streak)
    streak.probe_ms = probe_ms
    streak.due_ms = min([ms for ms in (probe_ms, streak.ends_ms) if ms is not None], default=None)
    if streak.due_ms is not None:
        timers.add(streak)
    barred = [other for other in worker.barred if other != work]
    probes = [other for other in worker.probes if other != work]
    if probe_ms is not None:
        barred.append(work)
    elif streak.held_ms is not None:
        probes.append(work)
    worker.barred, worker.probes = tuple(sorted(barred)), tuple(sorted(probes))
    state.groups.apply_bars(worker, state.ready)


def _work_of(task: Task) -> Work:
    spec = task.spec
    return spec.queue, spec.type, spec.plain.requires


def _active_worker(state: State, worker_id: str | None) -> Worker | None:
    worker = None if worker_id is None else state.tables.workers[worker_id]
    return worker if worker is not None and worker.status is WorkerStatus.ACTIVE else None


def _renew_standing(state: State, work: Work) -> Standing:
    """The standing of *work*, which becomes the newest. The oldest may have to make room."""
    by_work = state.of(Standings).by_work
    standing = by_work.pop(work) if work in by_work else Standing()
    by_work[work] = standing
    if len(by_work) > STANDINGS_MAX:
        oldest = next(iter(by_work.values()))
        for number in list(oldest.streaks):
            _end_streak(state, oldest, number)
    return standing


def _await_probe(state: State, streak: Streak) -> None:
    """The interval is as long as the worker has been held back."""
    now_ms = state.now.cluster_ms
    interval_ms = max(PROBE_MS_MIN, min(now_ms - (streak.held_ms or 0), PROBE_MS_MAX))
    set_probe(state, streak, now_ms + interval_ms)


def _end_streak(state: State, standing: Standing, number: int) -> None:
    streak = standing.streaks.pop(number, None)
    if streak is None:
        return
    readmit(state, streak)
    if streak.failures >= FAILURES_MIN:
        standing.long_streaks -= 1
    if not standing.long_streaks:
        standing.witnesses.clear()
    if not standing.streaks:
        del state.of(Standings).by_work[streak.work]


def _drop_witness(
    state: State, standing: Standing, worker: Worker, *, may_last: bool = False
) -> None:
    if standing.witnesses.pop(worker.number, None) is None or standing.witnesses:
        return
    if may_last:
        _end_holds_at(state, standing, state.now.cluster_ms + LASTING_MS)
    else:
        for streak in standing.streaks.values():
            readmit(state, streak)


def _end_holds_at(state: State, standing: Standing, ends_ms: int | None) -> None:
    for streak in standing.streaks.values():
        if streak.held_ms is not None:
            streak.ends_ms = ends_ms
            set_probe(state, streak, streak.probe_ms)


def readmit(state: State, streak: Streak) -> None:
    """Give a worker such tasks as usual, if it is held back."""
    if streak.held_ms is not None:
        streak.held_ms = streak.ends_ms = None
        set_probe(state, streak, None)
        _emit(state, "worker_readmitted", streak)


def _emit(state: State, kind: str, streak: Streak) -> None:
    queue, type_, _ = streak.work
    worker_id = state.sessions[streak.worker].id
    state.emit_cluster_event(kind, worker_id=worker_id, queue=queue, detail=f"type {type_}")

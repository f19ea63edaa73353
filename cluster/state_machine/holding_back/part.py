"""The streaks of workers as a part of the state. It is loaded between workers and scheduler."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.cluster.state_machine.holding_back import streaks
from quorate.cluster.state_machine.holding_back.records import Standing, Standings, Streak
from quorate.cluster.state_machine.parts import (
    Clock,
    Loading,
    Part,
    Row,
    Section,
    Timer,
    batches,
    packed_size,
)
from quorate.cluster.state_machine.state import State


def all_streaks(state: State) -> Iterator[Streak]:
    for standing in state.of(Standings).by_work.values():
        yield from standing.streaks.values()


def _streak_rows(state: State) -> Iterator[Row]:
    for streak in all_streaks(state):
        row = streak.work, streak.worker, streak.failures, streak.held_ms, streak.probe_ms
        yield row if streak.ends_ms is None else (*row, streak.ends_ms)


def _load_streaks(loading: Loading, *rows: Row) -> None:
    state = loading.state
    for work, number, failures, held_ms, probe_ms, *ends_ms in rows:
        standing = state.of(Standings).by_work.setdefault(work, Standing())
        streak = standing.streaks[number] = Streak(work, number, failures, held_ms)
        streak.ends_ms = ends_ms[0] if ends_ms else None
        standing.long_streaks += failures >= streaks.FAILURES_MIN
        streaks.set_probe(state, streak, probe_ms)


def _witness_rows(state: State) -> Iterator[Row]:
    for work, standing in state.of(Standings).by_work.items():
        for number, witness in standing.witnesses.items():
            yield work, number, witness


def _load_witnesses(loading: Loading, *rows: Row) -> None:
    for work, number, witness in rows:
        loading.state.of(Standings).by_work[work].witnesses[number] = witness


HELD_BACK = Part(
    records=Standings,
    sections=(
        Section("streaks", lambda state: batches(_streak_rows(state), packed_size), _load_streaks),
        Section(
            "witnesses", lambda state: batches(_witness_rows(state), packed_size), _load_witnesses
        ),
    ),
    free=None,
    timers=(Timer(Clock.CLUSTER, streaks.next_due_ms, streaks.act_if_due),),
)

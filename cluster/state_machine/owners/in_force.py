"""Which declarations of each module are in force, and which worker may replace them.

The state has only digests: workers and `quorate apply` set the items themselves. Two sets of
declarations are *rivals* if they are of one module, or disagree about an item. Modules of one name
whose handlers share no type and no queue are those of two applications, and so are not one module.

A worker's declarations replace their rivals once no live worker has any of these. The first live
worker that has them then has the *turn* to apply them, and its changes count only while it lives
(`fenced`). Rivals that differ only in what is `UNDECLARED` are *twins*: one is in force with the
other, so a new handler neither waits nor undoes a change by hand.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple

from quorate.base.values.constants import UNDECLARED
from quorate.base.values.rule_versions import DECLARATIONS_FROM
from quorate.cluster.state_machine.commands import Command, Noted, Refused
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.owners.records import (
    Declarations,
    Digests,
    InForce,
    Version,
    fenced,
    live,
)
from quorate.cluster.state_machine.parts import Contents, Loading, Part, Row, Section, batches
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.scope import Hides, all_queues, of_worker
from quorate.cluster.state_machine.state import State


class Turn(NamedTuple):
    """The owners whose declarations are not in force yet, by what the worker must do."""

    due: tuple[str, ...] = ()  # It must apply these.
    waiting: tuple[str, ...] = ()  # Live workers have rivals of these.
    applying: tuple[str, ...] = ()  # Another worker has the turn.


@dataclass(frozen=True, slots=True)
class Declare(Command[Turn | Refused]):
    """Say what a worker declares, by owner, and for which owners it has *applied* that.

    Without a worker, `quorate apply` has applied all of it.
    """

    op: ClassVar[str] = "declare"
    modules: tuple[tuple[str, Digests], ...]
    worker_id: str | None = None
    applied: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class PreviewDeclare(Query[Turn | None]):
    """The reply to a command that would change nothing, so that waiting workers write no entry."""

    command: Declare


@dataclass(frozen=True, slots=True)
class ReportUnapplied(Command[Noted | Refused]):
    """Say what is wrong with a worker's declarations, for the list of problems. "" is nothing."""

    op: ClassVar[str] = "report_unapplied"
    worker_id: str
    text: str


@handles(
    Declare,
    code=84,
    since=DECLARATIONS_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
    is_signed=False,
)
def declare(state: State, command: Declare) -> Turn | Refused:
    """Refused: WORKER_LOST; CLUSTER_FULL."""
    if refused := fenced(state.tables.workers, command.worker_id):
        return refused
    declarations = state.of(Declarations)
    in_force, turn = _decide(state, command)
    need = records_bytes(in_force) - records_bytes(declarations.in_force)
    if refused := quota.claim_setting(state, need, what="the declarations need", cause=()):
        return refused
    declarations.in_force = in_force
    return turn


@answers(PreviewDeclare, scope=all_queues, hides=Hides.NOTHING)
def _preview(state: State, query: PreviewDeclare) -> Turn | None:
    in_force, turn = _decide(state, query.command)
    is_idle = in_force == state.of(Declarations).in_force
    return turn if is_idle and not fenced(state.tables.workers, query.command.worker_id) else None


def _decide(state: State, command: Declare) -> tuple[dict[Version, InForce], Turn]:
    in_force, me = dict(state.of(Declarations).in_force), command.worker_id
    due: list[str] = []
    waiting: list[str] = []
    applying: list[str] = []
    for version in command.modules:
        owner, record = version[0], in_force.get(version)
        if record is None:
            # The records of `quorate apply` have no workers, and only it replaces them.
            rivals = [r for r in _rivals(in_force, version) if in_force[r].workers or not me]
            twins = [r for r in rivals if in_force[r].is_applied and _are_twins(r, version)]
            served = [r for r in rivals if me and live(state.tables.workers, in_force[r].workers)]
            if any(rival not in twins for rival in served):
                waiting.append(owner)
                continue
            for rival in rivals:
                if rival not in served:
                    del in_force[rival]
            record = InForce((), is_applied=me is None or 0 < len(twins) == len(rivals))
        if me:
            workers = live(state.tables.workers, record.workers)
            workers += () if me in workers else (me,)
            is_done = me == workers[0] and owner in command.applied and me in record.workers
            record = InForce(workers, record.is_applied or is_done)
            if not record.is_applied:
                (due if me == workers[0] else applying).append(owner)
        in_force[version] = record
    return in_force, Turn(tuple(due), tuple(waiting), tuple(applying))


def _rivals(in_force: Mapping[Version, InForce], version: Version) -> list[Version]:
    items, work = dict(version[1]), _work_in(version[1])

    def is_same_module(owner: str, other: Digests) -> bool:
        if owner != version[0]:
            return False
        other_work = _work_in(other)
        return not (work and other_work) or any(item in work for item in other_work)

    return [
        (owner, other)
        for owner, other in in_force
        if is_same_module(owner, other)
        or any(items.get(item, digest) != digest for item, digest in other)
    ]


def _work_in(items: Digests) -> dict[str, str]:
    """The types and the queues of a module's handlers."""
    return {item: digest for item, digest in items if item.startswith(("type ", "uses "))}


def _are_twins(*versions: Version) -> bool:
    first, second = ((o, [i for i in items if i[1] != UNDECLARED]) for o, items in versions)
    return first == second


@handles(
    ReportUnapplied,
    code=85,
    since=DECLARATIONS_FROM,
    traffic=UPKEEP,
    scope=of_worker,
    describe=all_fields,
    is_signed=False,
)
def report(state: State, command: ReportUnapplied) -> Noted | Refused:
    """Refused: WORKER_LOST; CLUSTER_FULL."""
    workers, declarations = state.tables.workers, state.of(Declarations)
    if refused := fenced(workers, command.worker_id):
        return refused
    texts = {**declarations.problems, command.worker_id: command.text}
    problems = {worker: texts[worker] for worker in live(workers, texts) if texts[worker]}
    need = records_bytes(problems) - records_bytes(declarations.problems)
    if refused := quota.claim_setting(state, need, what="the report needs", cause=()):
        return refused
    declarations.problems = problems
    return Noted(is_news=True)


def records_bytes(records: Mapping[Any, object]) -> int:
    return sum(sizes.TYPE_OPTIONS_BYTES + sizes.values_bytes(row) for row in records.items())


def _dump_in_force(state: State) -> Contents:
    rows = ((*version, *record) for version, record in state.of(Declarations).in_force.items())
    return batches(rows, sizes.values_bytes)


def _load_in_force(loading: Loading, *rows: Row) -> None:
    loading.state.of(Declarations).in_force.update(((r[0], r[1]), InForce(*r[2:])) for r in rows)


DECLARATIONS = Part(
    records=Declarations,
    sections=(
        Section("declarations", _dump_in_force, _load_in_force),
        Section(
            "unapplied",
            lambda state: batches(state.of(Declarations).problems.items()),
            lambda loading, *rows: loading.state.of(Declarations).problems.update(rows),
        ),
        Section(
            "reset_queues",
            lambda state: batches(state.of(Declarations).reset_queues.items()),
            lambda loading, *rows: loading.state.of(Declarations).reset_queues.update(rows),
        ),
    ),
    free=None,
)

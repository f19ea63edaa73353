"""The command that carries rows of the archive, and the query that reads them: see `lookups.py`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, ClassVar

from quorate.base.values.rule_versions import ARCHIVE_FROM
from quorate.cluster.state_machine.archive import lookups, rows, terms
from quorate.cluster.state_machine.archive.records import Archive, Found
from quorate.cluster.state_machine.commands import Command, R_co
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.registry import REGISTRY, UPKEEP, answers, handles
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State


@dataclass(frozen=True, slots=True)
class WithRows(Command[R_co]):
    """Apply another command, with what its node has read in the archive."""

    op: ClassVar[str] = "with_rows"
    command: Command[R_co]
    found: tuple[Found, ...]


def _describe(outer: WithRows[Any]) -> dict[str, Any]:
    command = outer.command
    fields = REGISTRY.commands[type(command)].describe(command)
    count = sum([len(found.rows) for found in outer.found])
    return {"op": command.op, **fields, "archived_rows": count}


@handles(
    WithRows, code=58, since=ARCHIVE_FROM, traffic=UPKEEP, scope=all_queues, describe=_describe
)
def apply_with_rows(state: State, outer: WithRows[Any]) -> Any:
    """Apply the inner command."""
    state.of(Archive).looked_up = {found.name: found for found in outer.found}
    try:
        return REGISTRY.commands[type(outer.command)].handler(state, outer.command)
    finally:
        state.of(Archive).looked_up = {}


@dataclass(frozen=True, slots=True)
class ReadRows(Query[tuple[Found, ...]]):
    """The rows of a few ids and idempotency keys, and of the tasks of those keys."""

    names: tuple[str, ...]
    needs_whole_rows: bool = False


@answers(ReadRows, scope=all_queues, hides=Hides.NOTHING)
def read_rows(state: State, query: ReadRows) -> tuple[Found, ...]:
    """Read the index and the blocks."""
    keys = [lookups.read(state, name) for name in query.names if name.startswith(terms.KEY_PREFIX)]
    ids = [name for name in query.names if not name.startswith(terms.KEY_PREFIX)]
    ids += [lookups.key_of_row(row).task_id for found in keys for _, _, row in found.rows]
    tasks = [lookups.read(state, task_id) for task_id in dict.fromkeys(ids)]
    return (*keys, *(tasks if query.needs_whole_rows else map(_shorten_rows, tasks)))


def _shorten_rows(found: Found) -> Found:
    short = [(block, position, rows.shortened(row)) for block, position, row in found.rows]
    return found._replace(rows=tuple(short))

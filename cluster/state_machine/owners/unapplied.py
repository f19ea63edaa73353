"""Finds the declarations of a worker that the cluster lacks. It changes nothing.

An item is compared with the declarations in force, so a change by hand is no difference.
"""

from __future__ import annotations

from dataclasses import dataclass

from quorate.base.values.constants import UNDECLARED
from quorate.base.values.payloads import digest_of_rule
from quorate.cluster.state_machine.owners.disowning import Kind, find
from quorate.cluster.state_machine.owners.records import Declarations, Digests
from quorate.cluster.state_machine.queries import Query, Sees
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.settings import NO_SETTINGS
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.schedules.records import Schedule
from quorate.cluster.state_machine.scope import Hides, no_queue
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks.required_encryption import EncryptionRules
from quorate.cluster.state_machine.type_options.records import OptionsByType


@dataclass(frozen=True, slots=True)
class FindUnapplied(Query[tuple[str, ...]]):
    """Those *items* that are missing or differ. A hidden schedule counts as missing.

    With the digest `UNDECLARED`, an item differs if any module declares it.
    """

    items: Digests
    sees: Sees | None = None


@answers(FindUnapplied, scope=no_queue, hides=Hides.RECORDS)
def _find(state: State, query: FindUnapplied) -> tuple[str, ...]:
    # Those of `quorate apply` have no workers. They come last, and so they count.
    records = sorted(state.of(Declarations).in_force.items(), key=lambda each: not each[1].workers)
    digests = dict(item for (_, items), record in records if record.is_applied for item in items)
    declared = {item: digest for (_, items), _record in records for item, digest in items}

    def is_applied(item: str, digest: str) -> bool:
        in_force = (declared if digest == UNDECLARED else digests).get(item)
        return _is_applied(state, query.sees, item, digest, in_force)

    return tuple(item for item, digest in query.items if not is_applied(item, digest))


def _is_applied(
    state: State, sees: Sees | None, item: str, digest: str, in_force: str | None
) -> bool:
    kind, _, name = item.partition(" ")
    if kind == "encryption":
        rule = state.of(EncryptionRules).by_type.get(name)
        return rule is not None and (sees is not None or digest == digest_of_rule(*rule[1:]))
    if kind not in tuple(Kind) or (kind == Kind.QUEUE and sees and not sees(name)):
        return True
    stored = find(state, Kind(kind), name)
    if sees and kind == Kind.SCHEDULE:
        queue_of = state.of(OptionsByType).queue_of
        if not (isinstance(stored, Schedule) and sees(queue_of(stored.definition.spec))):
            return False
    if in_force is not None:
        return digest == in_force
    if isinstance(stored, Queue):
        return stored.settings != NO_SETTINGS and not stored.settings.is_held
    return stored is not None

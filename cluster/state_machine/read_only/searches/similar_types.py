"""Finds the served task type that an unserved one was probably meant to be. No rule uses it."""

from __future__ import annotations

from itertools import islice
from typing import Final

from quorate.base.values.constants import DEFAULT_QUEUE
from quorate.cluster.state_machine.records.tasks import SharedSpec
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.type_options.records import OptionsByType

_GROUPS_MAX: Final = 4
_TYPES_MAX: Final = 1_000  # Of each group.
_TYPO_CHARACTERS: Final = 2


def similar_type(state: State, spec: SharedSpec) -> str | None:
    """A served type with the same function's name, or one that differs by a typo.

    It must belong to the task's queue, because the reader may not see others.
    """
    for group in islice(state.groups.by_queue.get(spec.queue, ()), _GROUPS_MAX):
        if spec.type in group.types:  # The task waits for tags or abilities.
            return None
        for served in islice(group.types, _TYPES_MAX):
            if _is_similar(spec.type, served):
                options = state.of(OptionsByType).get(served)
                if spec.queue == ((options.queue if options else None) or DEFAULT_QUEUE):
                    return served
    return None


def _is_similar(one: str, other: str) -> bool:
    if one.rpartition(".")[2] == other.rpartition(".")[2]:
        return True
    if abs(len(one) - len(other)) > 1 or len(one) <= 3 * _TYPO_CHARACTERS:
        return False
    start = next((i for i, (a, b) in enumerate(zip(one, other, strict=False)) if a != b), len(one))
    kept = max(len(one), len(other)) - start - _TYPO_CHARACTERS
    return kept <= 0 or one[-kept:] == other[-kept:]

"""For tests of replays: finds a loop over a set, which only another process would reorder.

It searches all objects of the process, so a worker in production must not use it.
"""

from __future__ import annotations

import gc
from typing import Any
from uuid import UUID

from quorate.node.worker.context import GiveUp
from quorate.node.worker.steps.inputs import values_of
from quorate.node.worker.steps.kinds import Single
from quorate.node.worker.steps.matching import REMEDIES, base_of

_ITERATOR: type = type(iter({0}))


def mistake_in(step: Single) -> GiveUp | None:
    """The error if an input of *step* is an item of a set that is being iterated."""
    given = {id(each) for each in values_of(step.call) if _has_salted_hash(each)}
    iterators = [each for each in gc.get_objects() if type(each) is _ITERATOR] if given else []
    for items in gc.get_referents(*iterators):
        if type(items) in (set, frozenset) and not given.isdisjoint(map(id, items)):
            return GiveUp(
                f"the step {base_of(step.name)!r} is made in a loop over a set, which has another"
                f" order in each process. {REMEDIES}"
            )
    return None


def _has_salted_hash(value: Any) -> bool:
    if type(value) is tuple:
        return any(map(_has_salted_hash, value))
    return value is not None and type(value) not in (int, bool, float, UUID)

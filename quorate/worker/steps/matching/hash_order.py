"""For tests of replays: finds a loop over a set, which only another process would reorder.

It searches all objects of the process, so a worker in production must not use it.
"""

from __future__ import annotations

import gc
import re
import sys
import traceback
from functools import partial
from itertools import chain, compress, repeat
from operator import is_, methodcaller
from typing import Any
from uuid import UUID

from quorate.worker.context import GiveUp
from quorate.worker.steps.kinds import Single
from quorate.worker.steps.matching.inputs import values_of
from quorate.worker.steps.matching.matching import REMEDIES, base_of

_ITERATOR: type = type(iter({0}))


def mistake_in(step: Single, searched: set[tuple[str, str]]) -> GiveUp | None:
    """The error if *step* is the second step of a loop over a set. Each loop is searched once."""
    loop = step.workflow.context.type, step.name
    if not (step.inputs and step.name.endswith("#2")) or loop in searched:
        return None
    frames = (frame for frame, _line in traceback.walk_stack(sys._getframe()))
    values = [
        *values_of(step.call),
        *(local for frame in frames for local in frame.f_locals.values()),
    ]
    # A step that is named after its item may come in any order.
    unnamed = (
        value for value in values if type(value) is not str or not _is_named_after(step, value)
    )
    candidates = {id(value) for value in unnamed if _has_salted_hash(value)}
    for items in gc.get_referents(*set_iterators()) if candidates else ():
        if type(items) in (set, frozenset) and not candidates.isdisjoint(map(id, items)):
            how = "is made in a loop over a set, which has another order in each process"
            return GiveUp(f"the step {base_of(step.name)!r} {how}. {REMEDIES}")
    searched.add(loop)
    return None


def set_iterators() -> list[object]:
    """All iterators over sets in this process.

    No other thread may run while a list has all objects: a tuple that it is building would raise
    `SystemError`, and a generator that it leaves would not be closed. So one call fills, searches
    and empties that list, and runs no bytecode.
    """
    everything, found = list[object](), list[object]()
    is_iterator = map(is_, map(type, everything), repeat(_ITERATOR))
    fill = partial(everything.extend, chain.from_iterable(map(gc.get_objects, [None])))
    search = partial(found.extend, compress(everything, is_iterator))
    list(map(methodcaller("__call__"), (fill, search, everything.clear)))
    return found


def _is_named_after(step: Single, item: str) -> bool:
    """Whether the name of *step* has *item*, without a letter or a digit next to it."""
    pattern = rf"(?<![^\W_]){re.escape(item[:200])}(?![^\W_])"
    return re.search(pattern, base_of(step.name)) is not None


def _has_salted_hash(value: Any) -> bool:
    if type(value) is tuple:
        return any(map(_has_salted_hash, value))
    return value is not None and type(value) not in (int, bool, float, UUID)

"""For tests of replays: finds a loop over a set, which only another process would reorder.

Python salts the hashes of strings, so a set's order is fixed within a process, and a test's replay
would pass by luck. Therefore this looks for a live iterator over a set that has one of the step's
values. It searches all objects of the process, so a worker in production must not use it.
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
from quorate.worker.renames import STEP_NAME_CHARACTERS_MAX
from quorate.worker.steps.core.journal import base_of
from quorate.worker.steps.kinds import Single
from quorate.worker.steps.matching.inputs import values_of
from quorate.worker.steps.matching.matching import REMEDIES

_SET_ITERATOR: type = type(iter({0}))
_SECOND_USE = "#2"  # Ends the name of a step whose base name is used again, as in a loop.


def mistake_in(step: Single, searched: set[tuple[str, str]]) -> GiveUp | None:
    """The error if *step* is the second step of a loop over a set.

    The search is slow, so a loop that passes is added to *searched*, and is not searched again.
    """
    loop = step.workflow.context.type, step.name
    # A step without a digest of its inputs is a sleep, or is matched by its number on purpose.
    if not (step.inputs and step.name.endswith(_SECOND_USE)) or loop in searched:
        return None
    frames = (frame for frame, _line in traceback.walk_stack(sys._getframe()))
    # The loop's item is among the step's arguments, or is a local variable of some caller.
    values = [
        *values_of(step.call),
        *(local for frame in frames for local in frame.f_locals.values()),
    ]
    # A step that is named after its item may come in any order.
    unnamed = (
        value for value in values if type(value) is not str or not _is_named_after(step, value)
    )
    item_ids = {id(value) for value in unnamed if _has_salted_hash(value)}
    if item_ids and _is_any_in_iterated_set(item_ids):
        how = "is made in a loop over a set, which has another order in each process"
        return GiveUp(f"the step {base_of(step.name)!r} {how}. {REMEDIES}")
    searched.add(loop)
    return None


def _is_any_in_iterated_set(item_ids: set[int]) -> bool:
    """Whether a set that is being iterated over has an object with one of these `id`s."""
    for items in gc.get_referents(*set_iterators()):  # An iterator refers to its set.
        if type(items) in (set, frozenset) and not item_ids.isdisjoint(map(id, items)):
            return True
    return False


def set_iterators() -> list[object]:
    """All iterators over sets in this process.

    No other thread may run while a list has all objects: a tuple that it is building would raise
    `SystemError`, and a generator that it leaves would not be closed. So one call fills, searches
    and empties that list, and runs no bytecode.
    """
    everything, found = list[object](), list[object]()
    # These are all lazy, and written in C. Python switches threads only between bytecodes, so a
    # loop, a comprehension or a lambda in their place would bring the race back.
    is_iterator = map(is_, map(type, everything), repeat(_SET_ITERATOR))
    all_objects = chain.from_iterable(map(gc.get_objects, [None]))  # A deferred `get_objects()`.
    fill = partial(everything.extend, all_objects)
    search = partial(found.extend, compress(everything, is_iterator))
    list(map(methodcaller("__call__"), (fill, search, everything.clear)))  # Calls each in turn.
    return found


def _is_named_after(step: Single, item: str) -> bool:
    """Whether the name of *step* has *item*, without a letter or a digit next to it."""
    start = re.escape(item[:STEP_NAME_CHARACTERS_MAX])  # No step's name is longer than this.
    pattern = rf"(?<![^\W_]){start}(?![^\W_])"  # `[^\W_]` is a letter or a digit.
    return re.search(pattern, base_of(step.name)) is not None


def _has_salted_hash(value: Any) -> bool:
    """Whether the hash of *value* may differ between processes. That of numbers does not."""
    if type(value) is tuple:
        return any(map(_has_salted_hash, value))
    return value is not None and type(value) not in (int, bool, float, UUID)

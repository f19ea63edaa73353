"""Notices that the function of a step has changed plain data of the handler. It does no I/O.

A replay skips the function, so the handler would then see other data than in the first run. The
digests of inputs cannot tell, because they leave out floats and times.
"""

from __future__ import annotations

import operator
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterator, Set
from itertools import chain, islice
from types import CellType
from typing import Any

from quorate.conversion.copies import SCALARS
from quorate.conversion.sorted_sets import SortedSet
from quorate.worker.context import GiveUp
from quorate.worker.steps.core.journal import base_of
from quorate.worker.steps.kinds import Single
from quorate.worker.steps.matching import inputs, marks
from quorate.worker.steps.matching.inputs import VALUES_MAX

# Other subclasses, such as the collections of SQLAlchemy, have a state of their own to keep.
_DICTS = frozenset({dict, defaultdict, OrderedDict, Counter})
_SETS = frozenset({set, SortedSet})
_CONTAINERS = _DICTS | _SETS | {list, deque}
_FIRST_COPIES_MAX = 16  # Thousands of steps may have them at the same time.
# The references to a member that nothing else has: its container's, a copy's, and the counter's.
_OWN_REFERENCES = 3


class Snapshot:
    """Shallow copies of the containers and records that both a function and the handler can reach.

    An argument such as `dict(order)` is the function's alone, which its count of references shows.
    A loop may give each step the same large list, so it has only the start of a large value.
    """

    result: Any = None  # What the function has returned.

    def __init__(self, watched: list[Any], resources: Set[int], turns: int) -> None:
        """*watched* is that of `Marked`, and *resources* has the ids of values to leave out."""
        self.turns = turns  # See `Ordering.count_turns`.
        self.shared_once: set[int] = set()  # The ids of the values with one other reference.
        parts = []
        for at, count in enumerate(list(map(sys.getrefcount, watched))):
            value = watched[at]
            own = _OWN_REFERENCES + marks.can_change(value)  # `Marked.changeable` has one too.
            if count == own + 1:
                self.shared_once.add(id(value))
            parts.append((value, value if type(value) is CellType or count > own else None))
        self._copies = [copy for copy in _walk(parts, resources) if copy[1] is not None]

    def changed(self, step: Single) -> tuple[list[Any], list[Any]]:
        """The changed values that the handler does not get back as the result, and the others."""
        changed = [(part, outer) for part, outer, before in self._copies if differs(part, before)]
        if not changed:
            return [], []
        # A result that goes straight into this step has a reference from its own step.
        results = (id(made.value) for made in step.workflow.replay.matching.made_steps.values())
        unnamed = self.shared_once.intersection(results)
        result = None if step.is_result_dropped else self.result
        in_result = {id(part) for part, _, _ in _walk([(result, None)], set())}
        lost, returned = [], []
        for part, outer in changed:
            if id(outer) in unnamed:
                continue
            if id(_held(outer)) in in_result:
                returned.append(_held(outer))
            elif id(_held(part)) in in_result:
                returned.append(_held(part))
            else:
                lost.append(part)
        return lost, returned


def watch(step: Single, watched: list[Any]) -> None:
    """Give *step* a snapshot, because its function is about to start."""
    if not step.is_of_agent and (turns := _count_turns(step)) is not None:
        step.snapshot = Snapshot(watched, _resources_of(step), turns)


def first_copies(step: Single, values: list[Any]) -> list[tuple[Any, Any, Any]]:
    """What `_walk` yields first for the *values* of a new step. `binding.py` compares them."""
    parts = [(value, None) for value in values if type(value) not in SCALARS]
    return list(islice(_walk(parts, _resources_of(step)), _FIRST_COPIES_MAX))


def check(step: Single, snapshot: Snapshot, *, has_completed: bool) -> None:
    """Keep the handler from going on with a change that the ended function has made."""
    step.snapshot, replay = None, step.workflow.replay
    if snapshot.turns != _count_turns(step):
        return  # A branch has run meanwhile, and any change may be its own.
    lost, returned = snapshot.changed(step)
    for value in returned:
        step.workflow.outdated[id(value)] = step.name, value
    if not lost:
        return
    replay.backlog.warn(_text_of(step.name, lost[0]))  # Unlike an error, it is saved with the step.
    # Nothing may keep the handler from compensating.
    if has_completed and not step.compensates and replay.phases.cancellation == "forward":
        replay.fail(_mistake_of(step.name, lost[0]))


def check_outdated(step: Single, watched: list[Any]) -> None:
    """Fail the task if a new step gets a changed value, and not the result that has the change."""
    outdated = step.workflow.outdated
    for value in map(_held, watched):
        if id(value) in outdated and not step.compensates:
            step.workflow.replay.fail(_mistake_of(*outdated[id(value)]))


def _resources_of(step: Single) -> set[int]:
    return set(map(id, list(step.workflow.context.resources.values())))


def _count_turns(step: Single) -> int | None:
    engine = step.workflow.engine
    return None if engine is None or engine.phases.lease == "ended" else engine.shell.count_turns()


def _text_of(name: str, value: Any) -> str:
    what = "variable" if type(value) is CellType else type(value).__name__
    return (
        f"the step {base_of(name)!r} has changed the handler's {what}, which a replay would not:"
        " return the new value and assign it, or give the function a copy. If it is a client or a"
        " cache, create it inside the function, or make it a @resource"
    )


def _mistake_of(name: str, value: Any) -> GiveUp:
    text = _text_of(name, value)
    return GiveUp(f"{text}. The step's result is saved, so a resume goes on without the change")


def _walk(parts: list[tuple[Any, Any]], left_out: Set[int]) -> Iterator[tuple[Any, Any, Any]]:
    """Yield the first containers and records in *parts*, each with its *outer* and its content.

    The outer is the outermost value around it that other code has too, or else None.
    """
    for part, outer in islice(parts, VALUES_MAX):  # The list grows.
        if id(part) in left_out or (content := _content(part)) is None:
            continue
        yield part, outer, content
        if len(parts) < VALUES_MAX:
            members = content[-1]
            for at, count in enumerate(list(map(sys.getrefcount, members))):
                if type(member := members[at]) not in SCALARS:
                    is_outer = outer is None and count > _OWN_REFERENCES
                    parts.append((member, member if is_outer else outer))


def _held(value: Any) -> Any:
    """*value*, or that of a variable which an inner function has captured."""
    content = _content(value) if type(value) is CellType else None
    return value if content is None else content[-1][0]


def differs(part: Any, before: Any) -> bool:
    """Whether *part* no longer has the content *before*."""
    try:
        now = _content(part)  # Members that are still the same objects are equal at once.
        return now is not None and bool(now != before)
    except Exception:  # noqa: BLE001 - A member was replaced by one that cannot be compared.
        return True


def has_only_new_keys(part: Any, before: Any) -> bool:
    """Whether *part* is a dict that still begins with the entries *before*, and has more."""
    length, keys, members = before
    if type(part) not in _DICTS or len(part) <= length:
        return False
    now = islice(list(part.items()), len(keys))
    return all(map(operator.is_, chain(*now), chain(*zip(keys, members, strict=False))))


def _content(value: Any) -> tuple[int, Any, list[Any]] | None:
    """The length, the first keys and the first members of plain data. None for any other value."""
    kind = type(value)
    try:
        if kind in _DICTS:
            keys, members = islice(value, VALUES_MAX), islice(value.values(), VALUES_MAX)
            return len(value), list(keys), list(members)
        if kind in _SETS:
            return len(value), set(value) if len(value) <= VALUES_MAX else None, []
        if kind in _CONTAINERS or issubclass(kind, tuple):
            return len(value), None, list(islice(value, VALUES_MAX))
        if kind is CellType:
            fields = [value.cell_contents]
        elif marks.is_record(value):
            fields = list((inputs.fields_of(value) or {}).values())
        else:
            return None
    except Exception:  # noqa: BLE001 - Another thread changes it, or a field has no value.
        return None
    # A record that holds a connection or the like is a client, and its state is its own affair.
    return (0, None, fields) if all(map(_is_plain, fields)) else None


def _is_plain(value: Any) -> bool:
    is_simple = value is None or inputs.is_unchangeable(value)
    return is_simple or type(value) in _CONTAINERS or marks.is_record(value)

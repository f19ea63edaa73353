"""Numbers the uses of each name in a run, and finds branches whose numbers would depend on timing.

A *branch* is an asyncio task or a thread that uses steps. The *root* is the handler's own.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterable
from contextvars import ContextVar
from typing import Any

from quorate.worker.context import found_mistake

_DEPTH_MAX = 32  # The thread of a pool is a new branch in each run that it serves.

Owner = asyncio.Task[Any] | threading.Thread

# An asyncio task inherits this from the branch that creates it.
_lineage: ContextVar[tuple[object, ...]] = ContextVar("quorate.branches", default=())


class Branch:
    """One branch. Create it on its own task or thread."""

    __slots__ = ("is_new", "lineage", "owner", "since")

    def __init__(self, owner: Owner, since: int, *, is_new: bool) -> None:
        self.owner = owner
        self.since = since  # How many names the run had used before this branch appeared.
        self.is_new = is_new  # Whether the branches that began with it may still be unknown.
        # A marker for each branch that this one descends from, and lastly its own.
        self.lineage = (*_lineage.get()[-_DEPTH_MAX:], object())
        _lineage.set(self.lineage)

    @property
    def is_alive(self) -> bool:
        """Whether it may still use a step."""
        owner = self.owner
        return owner.is_alive() if isinstance(owner, threading.Thread) else not owner.done()

    def races_with(self, other: Branch, used: int) -> bool:
        """Whether this branch could have overtaken *other*, which made use number *used*."""
        overlaps = used > self.since  # This branch existed already at that use.
        if other.lineage[-1] in self.lineage:  # An ancestor, whose earlier uses are safe.
            return overlaps
        is_descendant = self.lineage[-1] in other.lineage
        return other.is_alive or (overlaps and not is_descendant)


class Branches:
    """The branches of one run, and the names that they have used."""

    def __init__(self, root: Owner | None) -> None:
        self.root = root
        self.uses = 0
        self.has_others = False  # Whether any branch but the root has appeared.
        self.by_owner: dict[Owner, Branch] = {}
        # For each name: how often it was used, by which branch last, and `uses` at that time.
        self._names: dict[str, tuple[int, Branch, int]] = {}

    def current(self) -> Branch:
        """The branch of the caller."""
        loop = asyncio._get_running_loop()
        owner = (loop and asyncio.current_task(loop)) or threading.current_thread()
        branch = self.by_owner.get(owner)
        if branch is None:
            branch = self.by_owner[owner] = Branch(owner, self.uses, is_new=owner is not self.root)
            self.has_others |= branch.is_new
        return branch

    def number(self, name: str, branch: Branch, prefix: str = "") -> str:
        """Count a use of *name*, and return the full name of its step.

        Raises:
            GiveUp: another branch uses it too.
        """
        key = prefix + name
        count, last_branch, last_use = self._names.get(key, (0, branch, 0))
        if last_branch is not branch and branch.races_with(other=last_branch, used=last_use):
            # 1. Two branches use one name, and the first to come gets the number 1.
            # 2. In a replay the other may come first, and would get that step's result.
            raise found_mistake(
                f"two concurrent branches use the step name {name!r}, so a replay could swap their"
                " results: give each branch its own names"
            )
        count += 1
        self.uses += 1
        self._names[key] = (count, branch, self.uses)
        return f"{key}#{count}"

    @property
    def names(self) -> Iterable[str]:
        """The names that the run has used."""
        return self._names.keys()

    def alive(self) -> set[Owner]:
        """Forget the branches that have ended. Returns the owners of the rest, and the root."""
        self.by_owner = {
            owner: branch for owner, branch in self.by_owner.items() if branch.is_alive
        }
        return {*self.by_owner, self.root} if self.root else set(self.by_owner)

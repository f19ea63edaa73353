"""Saves what an agent inside a step adds to `ctx.usage`, and adds it again in each replay.

Each attempt has its own note, because a failed one has been paid for too.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from pydantic import TypeAdapter
from pydantic_ai import RequestUsage, RunUsage

from quorate.worker.steps.adapters import Steps

_USAGE = TypeAdapter(RunUsage)

# The usage of the run, and the share of the step whose function is calling.
_share: ContextVar[tuple[RunUsage, RunUsage] | None] = ContextVar("quorate.usage", default=None)
_watchers: Counter[int] = Counter()  # The running functions, by the id of their usage.


class Spending:
    """What the attempts of one step have used."""

    def __init__(self, steps: Steps, step: str, usage: RunUsage) -> None:
        self._steps, self._usage = steps, usage
        self._name = f"{step.replace('#', ' ')}/usage"
        self._count = 0  # How many of the step's numbered notes are included in the usage.

    def recall(self) -> None:
        """Add what is saved, and has not been counted in this run."""
        while note := self._steps.saved_note(f"{self._name} {self._count + 1}"):
            self._count += 1
            self._usage.incr(_USAGE.validate_python(note.result()))

    @contextmanager
    def attempt(self) -> Iterator[None]:
        """Save what the block uses."""
        share = RunUsage()
        _share.set((self._usage, share))
        try:
            with _watched(self._usage):
                yield
        finally:
            if share != RunUsage():
                self._count += 1
                value = _USAGE.dump_python(share, mode="json", exclude_defaults=True)
                self._steps.note(f"{self._name} {self._count}", value)


class _Watched(RunUsage):
    """A usage that also adds each change to the share of the step that makes it.

    Tools that run at the same time must keep the very same object, because Pydantic AI reserves
    their requests by its id. So the object has this class while they run.
    """

    def __setattr__(self, name: str, value: Any) -> None:
        if name in ("requests", "tool_calls") and (share := self._share()) is not None:
            setattr(share, name, getattr(share, name) + value - getattr(self, name))
        super().__setattr__(name, value)

    def __copy__(self) -> Any:
        copied = super().__copy__()
        copied.__class__ = RunUsage
        return copied

    def incr(self, incr_usage: RunUsage | RequestUsage) -> None:
        super().incr(incr_usage)
        if (share := self._share()) is not None:
            counts = share.requests, share.tool_calls  # `__setattr__` has already added these.
            share.incr(incr_usage)
            share.requests, share.tool_calls = counts

    def _share(self) -> RunUsage | None:
        usage, share = _share.get() or (None, None)
        return share if usage is self else None


@contextmanager
def _watched(usage: RunUsage) -> Iterator[None]:
    if type(usage) is RunUsage:
        usage.__class__ = _Watched
    _watchers[id(usage)] += 1
    try:
        yield
    finally:
        _watchers[id(usage)] -= 1
        if not _watchers[id(usage)]:
            del _watchers[id(usage)]
            if type(usage) is _Watched:
                object.__setattr__(usage, "__class__", RunUsage)

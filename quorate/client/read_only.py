"""Keeps all clients of this process from changing a cluster, while it tries a program's code.

It holds for the whole process, because a handler's own threads have no context variables.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from quorate.client.repeatable_calls import READS
from quorate.cluster.errors import NotCommitted

# Collects the names of refused calls, because the caller may catch the error.
refused_calls: ContextVar[list[str] | None] = ContextVar("quorate.refused_calls", default=None)
reasons: list[str] = []  # Empty unless the process is read-only.


@contextmanager
def read_only(reason: str) -> Iterator[None]:
    """Refuse all calls that write. *reason* ends the sentence "the call was not sent, because"."""
    reasons.append(reason)
    try:
        yield
    finally:
        reasons.remove(reason)


def check_call(name: str) -> None:
    """Raise `NotCommitted` if the process is read-only, and the call *name* is no read."""
    if name in READS or (reason := next(reversed(reasons), None)) is None:
        return
    if (refused := refused_calls.get()) is not None:
        refused.append(name)
    raise NotCommitted(f"the call {name!r} was not sent, because {reason}")

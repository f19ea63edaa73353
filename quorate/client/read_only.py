"""Blocks writes by all clients of this process, for dry runs of a program's code.

It applies to the whole process, because a handler's own threads have no context variables.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from typing import Any

from quorate.base.errors import NotCommitted
from quorate.client.repeatable_calls import READS

Check = Callable[[str, Mapping[str, Any]], None]  # Gets a call's name and body, and may raise.

# Collects the names of refused calls, because the caller may catch the error.
refused_calls: ContextVar[list[str] | None] = ContextVar("quorate.refused_calls", default=None)
checks: list[Check] = []  # Empty unless the process is read-only, or runs a crash test.


def read_only(reason: str) -> AbstractContextManager[None]:
    """Refuse all calls that write. *reason* ends the sentence "the call was not sent, because"."""

    def refuse_write(name: str, _body: Mapping[str, Any]) -> None:
        if name in READS:
            return
        if (refused := refused_calls.get()) is not None:
            refused.append(name)
        raise NotCommitted(f"the call {name!r} was not sent, because {reason}")

    return checking(refuse_write)


def is_on() -> bool:
    """Whether the process is inside `read_only`."""
    return any(check.__module__ == __name__ for check in checks)


@contextmanager
def checking(check: Check) -> Iterator[None]:
    """Within the block, pass each call to *check* before the call is sent."""
    checks.append(check)
    try:
        yield
    finally:
        checks.remove(check)


def check_call(name: str, body: Mapping[str, Any]) -> None:
    """Raise if a check refuses the call. The newest check comes first."""
    for check in checks[::-1]:
        check(name, body)

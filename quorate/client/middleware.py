"""Middleware: the one way to wrap a submission in a client, or a run in a worker.

A middleware is a function that gets the subject and returns a context manager, or None if it has
nothing to wrap. It sees an exception when the context manager exits. It may raise another one, but
cannot suppress it. The subject of a submission is `Outgoing`, and that of a run is its `Context`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, ExitStack, nullcontext
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from quorate.client.submissions import Submission

T = TypeVar("T")

Middleware = Callable[[T], AbstractContextManager[object] | None]


@dataclass(slots=True)
class Outgoing:
    """The tasks that a client is about to submit in one call. Middleware may change them."""

    submissions: Sequence[Submission[Any]]  # What the program passed.
    tasks: list[dict[str, Any]]  # The request body of each task.
    headers: dict[str, str]


class _Entered:
    """Scopes that are entered. Its exit leaves them once, and never suppresses an exception."""

    __slots__ = ("scopes",)

    def __init__(self) -> None:
        self.scopes: list[AbstractContextManager[object]] = []

    def __enter__(self) -> None:
        pass

    def __exit__(self, *raised: Any) -> None:
        scopes, self.scopes = self.scopes, []
        if len(scopes) == 1:  # An `ExitStack` would take longer than most middleware.
            scopes[0].__exit__(*raised)
            return
        stack = ExitStack()
        for scope in scopes:
            stack.push(scope)
        stack.__exit__(*raised)


_NOTHING = nullcontext()


def entered(middleware: Iterable[Middleware[T]], subject: T) -> AbstractContextManager[Any, None]:
    """Enter each middleware in order. The returned context manager exits them in reverse."""
    stack = None  # Created only if it is needed, because every task passes through here.
    try:
        for wrap in middleware:
            if (scope := wrap(subject)) is not None:
                stack = stack or _Entered()
                scope.__enter__()
                stack.scopes.append(scope)
    except BaseException:
        with stack or _NOTHING:  # Exit those that were entered, so that they see the exception.
            raise
    return stack or _NOTHING

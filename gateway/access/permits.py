"""Permits: the rights of a request in progress. A context variable holds the current permit.

The tokens file can change at any time. So a request renews its permit before each step, and a
request that waits is interrupted when it loses its rights. A write that was already handed to the
replica is answered with the rights that it began with, because a refusal would be untrue.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AbstractContextManager, asynccontextmanager, contextmanager
from contextvars import ContextVar

from quorate.gateway.access.callers import Caller
from quorate.gateway.access.roles import Roles
from quorate.gateway.schema.problems import Problem


class TokenChanges:
    """Counts the changes and expiries of tokens, and reports each to the requests that wait."""

    def __init__(self) -> None:
        self.count = 0
        self.listeners: dict[Callable[[], None], None] = {}  # An ordered set.

    def notify(self) -> None:
        """Report a change."""
        self.count += 1
        for listener in list(self.listeners):
            listener()


class Permit:
    """The rights of one request, or of one WebSocket connection."""

    __slots__ = ("_admit", "_changes", "_narrowed", "_seen", "caller")

    def __init__(self, admit: Callable[[], Caller], changes: TokenChanges) -> None:
        """*admit* returns the request's caller according to the present tokens, or raises."""
        self._admit = admit
        self._changes = changes
        self._seen = changes.count  # The number of token changes at the last renewal.
        self._narrowed: dict[Roles, Permit] = {}  # The cache of `acting_as`.
        self.caller = admit()  # As of the last renewal.

    def renew(self) -> Caller:
        """Return the caller with its present rights.

        Raises:
            Problem: 401 if the token was revoked, 403 if it has lost the role for this request.
        """
        if self._seen != self._changes.count:
            self.caller = self._admit()
            self._seen = self._changes.count
        return self.caller

    def acting_as(self, roles: Roles) -> Permit:
        """The permit for a call or a part of this request that needs one of *roles*.

        Raises:
            Problem: as `renew`, or 403 without such a role.
        """
        permit = self._narrowed.get(roles)
        if permit is None:
            permit = Permit(lambda: self.renew().acting_as(roles), self._changes)
            self._narrowed[roles] = permit
        return permit

    @contextmanager
    def watched(
        self, check: Callable[[Caller], None], refuse: Callable[[Problem], None]
    ) -> Iterator[None]:
        """Renew the permit and *check* its caller, now and after each change of the tokens.

        The first problem that either of them raises is passed to *refuse*.
        """
        listeners = self._changes.listeners

        def recheck() -> None:
            try:
                check(self.renew())
            except Problem as problem:
                del listeners[recheck]
                refuse(problem)

        listeners[recheck] = None
        try:
            recheck()
            yield
        finally:
            listeners.pop(recheck, None)


_current: ContextVar[Permit | None] = ContextVar("permit", default=None)


@contextmanager
def acting_with(permit: Permit | None) -> Iterator[None]:
    """Give all requests in this context the rights of *permit*. None allows everything."""
    token = _current.set(permit)
    try:
        yield
    finally:
        _current.reset(token)


def acting_as(roles: Roles) -> AbstractContextManager[None]:
    """In this context, use only those grants of the caller that have one of *roles*.

    Raises:
        Problem: as `Permit.acting_as`.
    """
    permit = _current.get()
    return acting_with(permit and permit.acting_as(roles))


def set_permit(permit: Permit) -> None:
    """Give the rest of the current asyncio task the rights of *permit*."""
    _current.set(permit)


def current_permit() -> Permit | None:
    """The permit of the request that is being answered; None if it needs no token."""
    return _current.get()


def current_caller() -> Caller | None:
    """The caller as of the last renewal of its permit; None if the request needs no token."""
    permit = _current.get()
    return None if permit is None else permit.caller


def caller_queues() -> tuple[str, ...] | None:
    """The patterns of the queues that the caller's token may use now; None for all queues."""
    caller = renewed_caller()
    return None if caller is None else caller.queues


def may_name(queue: str | None) -> bool:
    """Whether a response may reveal the name *queue* to the caller. None is always allowed."""
    caller = current_caller()
    return caller is None or queue is None or caller.may_use(queue)


def check_all_queues() -> None:
    """Refuse a caller whose token is valid for some queues only.

    Raises:
        Problem: 403.
    """
    caller = current_caller()
    if caller is not None:
        caller.check_all_queues()


def renewed_caller() -> Caller | None:
    """The caller with its present rights; None if the request needs no token.

    Raises:
        Problem: as `Permit.renew`.
    """
    permit = _current.get()
    return None if permit is None else permit.renew()


@asynccontextmanager
async def while_allowed(check: Callable[[Caller], None] = lambda _: None) -> AsyncIterator[None]:
    """Cancel the body of this context as soon as the request loses its rights.

    *check* raises a `Problem` if the caller, who still has the request's role, may not go on.

    Raises:
        Problem: as `Permit.renew`, or from *check*.
    """
    permit = _current.get()
    if permit is None:
        yield
        return
    check(permit.renew())
    refusals: list[Problem] = []

    def refuse(problem: Problem) -> None:
        refusals.append(problem)
        limit.reschedule(0)  # A deadline in the past cancels the body at once.

    try:
        async with asyncio.timeout(None) as limit:
            with permit.watched(check, refuse):
                yield
    except TimeoutError:
        if not refusals:
            raise  # It is the body's own timeout.
        raise refusals[0] from None


def unchanged(caller: Caller | None) -> Callable[[Caller], None]:
    """A check for streams and connections, which end if the rights of *caller* change at all."""

    def check(now: Caller) -> None:
        if now != caller:
            raise Problem("forbidden", "the token was changed: connect again")

    return check

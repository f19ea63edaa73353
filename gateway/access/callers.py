"""The identity of a request's sender: the name, roles and allowed queues of its token.

A token may have several grants. A request then uses only those that have a role of its route, so
the code that answers it sees one list of queues. If the node has no tokens file, the caller is None
and all requests are allowed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import NamedTuple

from quorate.gateway.access.grants import Grant
from quorate.gateway.access.roles import READ, Role, Roles, with_included
from quorate.gateway.access.tokens import TOKENS_MAX, Token
from quorate.gateway.schema.problems import Problem

REALM = 'Bearer realm="quorate"'


class Caller(NamedTuple):
    """The sender of a request, with the rights of its token."""

    name: str
    roles: frozenset[Role]  # The token's roles, plus implied ones: `operate` implies `read`.
    queues: tuple[str, ...] | None = None  # Patterns of the allowed queues. None allows all.
    sees_content: bool = True  # Whether it may see user data, such as results, in all `queues`.
    grants: tuple[Grant, ...] = ()  # The token's grants. Empty if it has only one.
    acting_in: Roles = ()  # With several grants, the roles for which `queues` are valid.
    # The remaining fields are set only for a token that an OpenID Connect issuer has signed.
    expires_ms: int = 0
    plain_name: str = ""  # `name` before it was escaped and shortened.
    claims: str = ""  # A JSON object.

    @property
    def is_limited(self) -> bool:
        """Whether the token is valid for some queues only."""
        return self.queues is not None

    def acting_as(self, roles: Roles) -> Caller:
        """This caller with the queues in which it has one of *roles*.

        Raises:
            Problem: 403 if it has none of them.
        """
        self.check_roles(roles)
        return _acting_as(self, roles) if self.grants and roles else self

    def has_everywhere(self, role: Role) -> bool:
        """Whether the token has this role in all queues."""
        return role in self.roles and not self.acting_as((role,)).is_limited

    def has_in(self, roles: Roles, queue: str) -> bool:
        """Whether any grant of the token gives one of *roles* in this queue."""
        return not self.roles.isdisjoint(roles) and self.acting_as(roles).may_use(queue)

    def may_read(self, queue: str) -> bool:
        """Whether the token may see the content of this queue in lists."""
        return self.has_in(READ, queue)

    def may_use(self, queue: str) -> bool:
        """Whether the token is valid for this queue."""
        return self.queues is None or _pattern(self.queues).fullmatch(queue) is not None

    def check_roles(self, roles: Roles) -> None:
        """Refuse a caller that has none of these roles.

        Raises:
            Problem: 403 naming the role.
        """
        if roles and self.roles.isdisjoint(roles):
            needed = " or ".join(roles)
            raise Problem(
                "forbidden",
                f"the token {self.name} does not have the role {needed}",
                headers={
                    "WWW-Authenticate": f'Bearer error="insufficient_scope", scope="{roles[0]}"'
                },
                extra_fields={"roles": list(roles)},
            )

    def check_queue(self, queue: str | None, *, advice: str = "") -> None:
        """Refuse the request unless the token is valid for the queue.

        If *queue* is None, the token must be valid for all queues. *advice* is appended to the
        error message.

        Raises:
            Problem: 403 naming the token's queues.
        """
        if self.queues is None or (queue is not None and self.may_use(queue)):
            return
        reason = "name one of them in `queue` (--queue)" if queue is None else f"not for {queue}"
        raise self._forbidden(f"{reason}{advice}")

    def check_prefix(self, prefix: str) -> None:
        """Refuse the request unless the token is valid for some name that begins with *prefix*.

        Raises:
            Problem: 403 naming the token's queues.
        """
        for pattern in ("*",) if self.queues is None else self.queues:
            head, star, _ = pattern.partition("*")
            if head.startswith(prefix) or (star and prefix.startswith(head)):
                return
        raise self._forbidden(f"not for names that begin with {prefix}")

    def check_hidden(self, queue: str, what: str) -> None:
        """Like `check_queue`, for a queue that the caller has not named. *what* describes it.

        Raises:
            Problem: 403, without the name of the queue.
        """
        if not self.may_use(queue):
            raise self._forbidden(f"not for {what}")

    def check_all_queues(self) -> None:
        """Refuse a caller whose token is not valid for all queues.

        Raises:
            Problem: 403.
        """
        if self.queues is not None:
            role = f"with the role {' or '.join(self.acting_in)}, " if self.acting_in else ""
            raise Problem(
                "forbidden",
                f"{role}the token {self.name} is valid for some queues only, but this request "
                "concerns all queues",
            )

    def _forbidden(self, reason: str) -> Problem:
        queues = ", ".join(self.queues or ())
        message = f"the token {self.name} is valid for these queues only: {queues}"
        if self.acting_in:
            message = f"with the role {' or '.join(self.acting_in)}, {message}"
        return Problem("forbidden", f"{message}; {reason}")


def invalid_token(detail: str, description: str | None = None) -> Problem:
    """A 401. *description* goes in a header (RFC 6750, §3): a refused WebSocket shows no body."""
    parameter = "" if description is None else f', error_description="{description}"'
    headers = {"WWW-Authenticate": f'{REALM}, error="invalid_token"{parameter}'}
    return Problem("unauthorized", detail, headers=headers)


@lru_cache(maxsize=TOKENS_MAX)
def caller_of(token: Token) -> Caller:
    """The caller with this token."""
    return caller_with(token.name, token.grants)


def caller_with(name: str, grants: Sequence[Grant]) -> Caller:
    """The caller with this name and at least one grant."""
    roles = with_included(role for grant in grants for role in grant.roles)
    several = tuple(grants) if len(grants) > 1 else ()
    queues = _queues_of(grants)
    return Caller(name, roles, queues, sees_content=_shows_content(grants), grants=several)


@lru_cache(maxsize=8 * TOKENS_MAX)
def _acting_as(caller: Caller, roles: Roles) -> Caller:
    used = [grant for grant in caller.grants if not with_included(grant.roles).isdisjoint(roles)]
    return caller._replace(
        queues=_queues_of(used), sees_content=_shows_content(used), acting_in=roles
    )


def _queues_of(grants: Iterable[Grant]) -> tuple[str, ...] | None:
    patterns: dict[str, None] = {}
    for grant in grants:
        if grant.queues is None:
            return None
        patterns.update(dict.fromkeys(grant.queues))
    return tuple(patterns)


def _shows_content(grants: Sequence[Grant]) -> bool:
    """Whether the role `monitor` adds no queue to those of the other grants."""
    monitored = _queues_of(grant for grant in grants if Role.MONITOR in grant.roles)
    others = _queues_of(grant for grant in grants if Role.MONITOR not in grant.roles)
    if others is None:
        return True
    # Patterns are matched as if they were names. Only a `*` can match a `*`, so a match proves
    # that the other grants cover every queue of the monitored pattern.
    return monitored is not None and all(map(_pattern(others).fullmatch, monitored))


@lru_cache(maxsize=TOKENS_MAX)
def _pattern(queues: tuple[str, ...]) -> re.Pattern[str]:
    parts = (".*".join(map(re.escape, queue.split("*"))) for queue in queues)
    return re.compile("|".join(parts))

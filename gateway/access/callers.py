"""The identity of a request's sender: the name, roles and allowed queues of its token.

If the node has no tokens file, the caller is None and all requests are allowed.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import NamedTuple

from quorate.gateway.access.roles import Role, Roles, with_included
from quorate.gateway.access.tokens import TOKENS_MAX, Token
from quorate.gateway.schema.problems import Problem


class Caller(NamedTuple):
    """The sender of a request, with the rights of its token."""

    name: str
    roles: frozenset[Role]  # The token's roles, plus implied ones: `operate` implies `read`.
    queues: tuple[str, ...] | None = None  # Patterns of the allowed queues. None allows all.

    @property
    def is_limited(self) -> bool:
        """Whether the token is valid for some queues only."""
        return self.queues is not None

    @property
    def sees_content(self) -> bool:
        """Whether the token may see what users have put into tasks."""
        return Role.MONITOR not in self.roles or Role.READ in self.roles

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
                members={"roles": list(roles)},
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
        wrong = "name one of them in `queue` (--queue)" if queue is None else f"not for {queue}"
        raise self._forbidden(f"{wrong}{advice}")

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
            raise Problem(
                "forbidden",
                f"the token {self.name} is valid for some queues only, but this request "
                "concerns all queues",
            )

    def _forbidden(self, wrong: str) -> Problem:
        queues = ", ".join(self.queues or ())
        valid = f"the token {self.name} is valid for these queues only: {queues}"
        return Problem("forbidden", f"{valid}; {wrong}")


@lru_cache(maxsize=TOKENS_MAX)
def caller_of(token: Token) -> Caller:
    """The caller with this token."""
    return Caller(token.name, with_included(token.roles), token.queues)


@lru_cache(maxsize=TOKENS_MAX)
def _pattern(queues: tuple[str, ...]) -> re.Pattern[str]:
    parts = (".*".join(map(re.escape, queue.split("*"))) for queue in queues)
    return re.compile("|".join(parts))

"""Turn the replica's refusals into problems, and build the headers with the log index and term."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TypeVar

from quorate.cluster.errors import NotCaughtUp, NotCommitted, OutcomeUnknown
from quorate.cluster.results import Answered, Committed, Consistency
from quorate.cluster.state_machine.commands import Refused
from quorate.gateway.schema.problems import of_refusal
from quorate.gateway.schema.queries import Reading

R = TypeVar("R")
A = TypeVar("A")


def accepted(committed: Committed[R | Refused]) -> Committed[R]:
    """Return *committed* if its reply is not a refusal.

    Raises:
        Problem: the reply is a refusal. The problem has the refusal's code and log index.
    """
    if isinstance(committed.reply, Refused):
        raise of_refusal(committed.reply, write_headers(committed))
    return committed  # type: ignore[return-value]  # The reply was checked above.


@contextmanager
def after_step(done: str) -> Iterator[None]:
    """Run a later step of a request that has already had the effect *done*.

    Raises:
        OutcomeUnknown: in place of an error which would say that the request had no effect.
    """
    try:
        yield
    except (NotCommitted, NotCaughtUp) as error:
        raise OutcomeUnknown(f"{done}, but then: {error}") from error


def write_headers(committed: Committed[R]) -> dict[str, str]:
    """The log index and term of a write. Later reads can send the index as `min_index`."""
    return {"Quorate-Applied-Index": str(committed.index), "Quorate-Term": str(committed.term)}


def read_headers(answered: Answered[A], reading: Reading | None = None) -> dict[str, str]:
    """The log index and term of a read; for a stale read, also how old the state may be."""
    headers = {"Quorate-Applied-Index": str(answered.index), "Quorate-Term": str(answered.term)}
    if reading is not None and reading.consistency is Consistency.STALE:
        age = answered.staleness_seconds
        headers["Quorate-Staleness"] = "inf" if math.isinf(age) else f"{round(age, 3):g}"
    return headers

"""Turn the outcomes of writes and reads into problems, replies, and headers with the log index."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TypeVar

from quorate.base.errors import BodyUnavailable, NotCaughtUp, NotCommitted, OutcomeUnknown
from quorate.cluster.results import Committed, Consistency, QueryResult
from quorate.cluster.state_machine.commands import Refused
from quorate.gateway.schema.problems import Problem, of_refusal
from quorate.gateway.schema.queries import Reading
from quorate.gateway.schema.responses import Reply
from quorate.protocol import types

R = TypeVar("R")
A = TypeVar("A")

INDEX = "Quorate-Applied-Index"


def accepted(committed: Committed[R | Refused]) -> Committed[R]:
    """Return *committed* if its reply is not a refusal.

    Raises:
        Problem: the reply is a refusal. The problem has the refusal's code and log index.
    """
    if isinstance(committed.reply, Refused):
        raise of_refusal(committed.reply, write_headers(committed))
    return committed  # type: ignore[return-value]  # The reply was checked above.


def succeeded(committed: Committed[R]) -> Reply[types.Success]:
    """The response to a write that has nothing more to say."""
    return Reply({"success": True}, headers=write_headers(committed))


def or_404(record: A | None, noun: str, key: str, headers: Mapping[str, str]) -> A:
    """Return the *record* that a read has found, such as the "task" with the id *key*.

    Raises:
        Problem: 404 with a code such as `task_unknown`, if there is none.
    """
    if record is None:
        raise unknown(noun, key, headers)
    return record


def unknown(noun: str, key: str, headers: Mapping[str, str] | None = None) -> Problem:
    """The error for a record that does not exist. Tasks disappear by themselves, so it says why."""
    causes = ": the id is wrong, the task's retention is over, or the task is still in an outbox"
    why = causes if noun == "task" else ""
    return Problem(f"{noun}_unknown", f"there is no {noun} {key}{why}", headers=headers)


@contextmanager
def after_step(done: str) -> Iterator[None]:
    """Run a later step of a request that has already had the effect *done*.

    Raises:
        OutcomeUnknown: in place of an error which would say that the request had no effect.
    """
    try:
        yield
    except (NotCommitted, NotCaughtUp, BodyUnavailable) as error:
        raise OutcomeUnknown(f"{done}, but then: {error}") from error


def write_headers(committed: Committed[R]) -> dict[str, str]:
    """The log index and term of a write. Later reads can send the index as `min_index`."""
    return {INDEX: str(committed.index), "Quorate-Term": str(committed.term)}


def read_headers(result: QueryResult[A], reading: Reading | None = None) -> dict[str, str]:
    """The log index and term of a read; for a stale read, also how old the state may be."""
    headers = {INDEX: str(result.index), "Quorate-Term": str(result.term)}
    if reading is not None and reading.consistency is Consistency.STALE:
        age = result.staleness_seconds
        headers["Quorate-Staleness"] = "inf" if math.isinf(age) else f"{round(age, 3):g}"
    return headers

"""Lets a run that has only waited too long for a connection of a busy pool use no attempt.

A pool counts as busy if another run of the type has completed in this process meanwhile. A pool
that has leaked its connections, or whose server is down, lets none complete.
"""

from __future__ import annotations

import logging
from collections import defaultdict

from quorate.runtime import once
from quorate.worker.context import Context
from quorate.worker.outcomes import Failed

FREE_RUNS_MAX = 20
# By the module and the name of the exception's class.
_LIBRARIES = {
    ("sqlalchemy.exc", "TimeoutError"): "SQLAlchemy",
    ("psycopg_pool", "PoolTimeout"): "psycopg",
    ("httpx", "PoolTimeout"): "httpx",
    ("httpx2", "PoolTimeout"): "httpx2",
}

completions: defaultdict[str, int] = defaultdict(int)  # How many runs of each type have completed.
log = logging.getLogger("quorate.worker.executor")
_logged: set[tuple[str, str]] = set()


def excused(failed: Failed, error: BaseException, context: Context, completed: int) -> Failed:
    """A snooze in place of *failed*, if the pool was busy. *completed* is from the run's start."""
    is_ordinary = failed.started and failed.retry and failed.choice is None
    has_free_run = context.max_attempts > 1 and context.deliveries - context.attempt < FREE_RUNS_MAX
    if not (is_ordinary and has_free_run and completions[context.type] > completed):
        return failed
    if (library := _library_of(error)) is None:
        return failed
    why = (
        f"the tasks of type {context.type} wait for a busy pool of {library}, and try again without"
        " using an attempt: allow the pool more connections, or give the worker fewer --slots"
    )
    if once.mark(_logged, (context.type, library)):
        log.warning("%s", why)
    return Failed(why, choice={"counts": False})


def _library_of(error: BaseException | None) -> str | None:
    """Whose pool has timed out. Django and OpenAI's client raise their own error from that."""
    seen: set[int] = set()  # An exception may be its own cause.
    while error is not None and id(error) not in seen:
        if library := _LIBRARIES.get((type(error).__module__, type(error).__name__)):
            return library
        seen.add(id(error))
        error = error.__cause__
    return None

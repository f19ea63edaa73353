"""Middleware that adds `origin`, and applies `configure(before_submit=…)`. Does no I/O."""

from __future__ import annotations

from copy import copy
from typing import TypeVar

from quorate.gateway.client.current_run import current_run
from quorate.gateway.client.defaults import sources
from quorate.gateway.client.middleware import Outgoing
from quorate.gateway.client.submissions import Submission

R = TypeVar("R")


def before_submit(outgoing: Outgoing) -> None:
    """Change the tasks as `prepared` does. This must be the first middleware."""
    if sources.before_submit:
        outgoing.tasks = [prepared(submission).body() for submission in outgoing.submissions]
    elif (run := current_run.get()) is not None and run._is_origin:
        for task in outgoing.tasks:
            task.setdefault("origin", run.task_id)


def prepared(submission: Submission[R]) -> Submission[R]:
    """Return *submission* with its `origin` in a handler, and as the functions have changed it.

    The argument itself stays as it is. Code that stores a submission calls this at once, and later
    sends the result with `Client.call`, which has no middleware.

    Raises:
        TypeError: a function returned something other than a submission or None.
    """
    if (run := current_run.get()) is not None and run._is_origin:
        submission = _copied(submission)
        submission.options.setdefault("origin", run.task_id)
    for function in sources.before_submit:
        submission = _copied(submission)
        result = function(submission)
        if isinstance(result, Submission):
            submission = result
        elif result is not None:
            raise TypeError(
                f"{function!r} in before_submit returned {result!r}, expected a Submission or None"
            )
    return submission


def _copied(submission: Submission[R]) -> Submission[R]:
    """Copy the options too, because values such as `meta` belong to the handler."""
    other = copy(submission)
    other.options = copy(submission.options)
    for name, value in submission.options.items():
        if isinstance(value, dict | list):
            other.options[name] = copy(value)  # type: ignore[literal-required]
    return other

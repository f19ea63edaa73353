"""Middleware that adds `origin`, and applies `configure(before_submit=…)`. Does no I/O.

The option `origin` is the id of the task whose handler makes the submission.
"""

from __future__ import annotations

from collections.abc import Mapping
from copy import copy
from typing import Any, TypeVar

from quorate.client.current_run import begin_effect, origin_fields
from quorate.client.defaults import sources
from quorate.client.middleware import Outgoing
from quorate.client.submissions import Submission, entries_of, implicit_names, without_none

R = TypeVar("R")


def before_submit(outgoing: Outgoing) -> None:
    """Tell the calling run, and change the tasks as `prepared` does. It must come first."""
    if outgoing.submissions:
        begin_effect("task", outgoing.submissions[0].type)
    if sources.before_submit:
        outgoing.tasks = [prepared(submission).body() for submission in outgoing.submissions]
    elif origin := origin_fields():
        for task in outgoing.tasks:
            task.setdefault("origin", origin["origin"])
            _complete_origin(task, origin)


def prepared(submission: Submission[R]) -> Submission[R]:
    """Return *submission* with its `origin`, if any, after the `before_submit` functions.

    The argument itself stays as it is. Code that stores a submission calls this at once, and later
    sends the result with `Client.call`, which has no middleware.

    Raises:
        TypeError: a function returned something other than a submission or None.
    """
    if origin := origin_fields():
        submission = _copied(submission)
        submission.options.setdefault("origin", origin["origin"])
    if sources.before_submit:
        submission = _apply_functions(submission)
    if origin:  # This comes last, because a function may have chosen another origin.
        _complete_origin(submission.options, origin)
    return submission


def _complete_origin(options: dict[str, Any], origin: Mapping[str, str]) -> None:
    """Add the other fields of *origin*, such as its tenant, only to a task that names it."""
    if options.get("origin") == origin["origin"]:
        options.update(origin)


def _apply_functions(submission: Submission[R]) -> Submission[R]:
    """Apply the `before_submit` functions, and mark the options that they add as implicit."""
    explicit = entries_of(submission.options).keys() - implicit_names(submission)
    for function in sources.before_submit:
        submission = _copied(submission)
        result = function(submission)
        if isinstance(result, Submission):
            submission = _copied(result)  # The function may keep it.
        elif result is not None:
            raise TypeError(
                f"{function!r} in before_submit returned {result!r}, expected a Submission or None"
            )
        submission.options = without_none(submission.options)
    entries = entries_of(submission.options)
    submission._implicit = {name: value for name, value in entries.items() if name not in explicit}
    return submission


def _copied(submission: Submission[R]) -> Submission[R]:
    """Copy the options too, because values such as `meta` belong to the handler."""
    other = copy(submission)
    other.options = copy(submission.options)
    for name, value in submission.options.items():
        if isinstance(value, dict | list):
            other.options[name] = copy(value)
    return other

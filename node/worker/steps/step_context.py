"""Lets each function of a run see its own attempt and its own stop in the `Context`.

A context gets this class with its first step, so that tasks without steps keep plain attributes.
"""

from __future__ import annotations

from typing import Any

from quorate.node.worker.context import Context
from quorate.node.worker.steps.functions import running_function


def _of_function(name: str) -> Any:
    slot = vars(Context)[name]

    def read(context: Context) -> Any:
        function = running_function.get()
        if function is None or function.context is not context:
            return slot.__get__(context)
        return getattr(function, name)

    return property(read, slot.__set__)


class StepContext(Context):
    """The context of a run that uses steps."""

    __slots__ = ()

    attempt = _of_function("attempt")
    max_attempts = _of_function("max_attempts")
    cancelled = _of_function("cancelled")

"""Unsets the fields of the result that a callback gets, as they were when its task returned them.

Only annotated models have such fields. The callback never sees the key `result_unset`.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any

from quorate.base.errors import EncryptionError
from quorate.conversion import unset_fields

_KEYS = frozenset({"id", "status", "finished_at", "result", "result_unset"})


class CallbackArguments(dict[str, Any]):
    """The arguments of a callback, and the text that names the unset fields of the result."""

    unset: str

    def unset_in(self, converted: dict[str, Any]) -> None:
        """Unset them in the parameter `result`, or in the field of that name of a parameter."""
        with suppress(ValueError, EncryptionError):  # A callback need not read the result.
            marks = {"result": unset_fields.from_text(str(self.unset))}
            for value in (converted, *converted.values()):
                unset_fields.unset(value, marks)


def has_unset(data: Any) -> bool:
    """Whether a task's *data* is a notification about a result with unset fields."""
    return type(data) is dict and data.keys() >= _KEYS


def bound_callback(
    data: dict[str, Any], bind: Callable[[Any], dict[str, Any]]
) -> CallbackArguments:
    """The arguments that *bind* makes of such *data*."""
    arguments = CallbackArguments(
        bind({key: part for key, part in data.items() if key != "result_unset"})
    )
    arguments.unset = data["result_unset"]
    return arguments

"""Saves a tool call's validated arguments with its approval request, and restores them in a replay.

A default factory or a validator may return another value each time, so the approved value is put
back. A validator may also have been changed, say from euros to cents. The two cases look the same,
so the caller gives a warning.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import suppress
from copy import copy
from dataclasses import fields, is_dataclass
from datetime import date, time
from typing import Any
from uuid import UUID

from pydantic import BaseModel, PydanticUserError, TypeAdapter
from pydantic_ai import ToolDefinition
from pydantic_core import to_jsonable_python

_ABSENT = object()
_FRESH = (date, time, UUID)  # A validator may make these anew too, as for "tomorrow".


class Arguments:
    """A tool call's arguments: *raw* from the model, and *validated* by the current code."""

    def __init__(
        self, raw: dict[str, Any], validated: dict[str, Any], tool: ToolDefinition
    ) -> None:
        self.changed: list[str] = []  # The paths whose saved value could not be restored.
        self.overruled: list[str] = []  # Paths where the saved value replaced a validator's.
        self._raw = raw
        self._parameters = set(tool.parameters_json_schema.get("properties", ()))
        self._sole_parameter = None  # Set if the model sees its fields as the parameters.
        if len(validated) == 1 and self._parameters != validated.keys():
            ((name, value),) = validated.items()
            is_nested = isinstance(value, dict) and name in raw
            is_sequence = isinstance(value, list | tuple)
            if not is_nested and not is_sequence and _children(value) is not None:
                self._sole_parameter = name
        self._root = validated[self._sole_parameter] if self._sole_parameter else validated

    def saved_form(self) -> dict[str, Any]:
        """The values as JSON, without the parameters that are hidden from the model."""
        values = _plain(self._root)
        # With aliases, the names do not show which parameters are hidden, so keep them all.
        has_aliases = not self._parameters <= values.keys()
        visible = values.keys() if has_aliases else self._parameters | self._raw.keys()
        return {name: value for name, value in values.items() if name in visible}

    def restored(self, saved: dict[str, Any]) -> dict[str, Any]:
        """The validated arguments with the *saved* values. A new field keeps its value."""
        root = self._restored(self._root, saved, self._raw, "")
        return {self._sole_parameter: root} if self._sole_parameter else dict(root)

    def _restored(self, value: Any, saved: Any, raw: Any, path: str) -> Any:
        """Return *value* with the *saved* values put back, and note the paths that differ."""
        # Equal texts count as equal, so a parameter may change its type, as from "7" to 7.
        current = _plain(value)
        if current == saved or str(current) == str(saved):
            return value
        children, saved_children = _children(value), _children(saved)
        if children is not None and saved_children is not None and type(current) is type(saved):
            # A container is restored part by part, if it still has all the saved parts.
            is_default_dict = raw is _ABSENT and isinstance(value, dict)
            needs_same_length = isinstance(saved, list) or is_default_dict
            keys = {str(key): key for key in children}
            lost = [key for key in saved_children if str(key) not in keys]
            if not (lost or (needs_same_length and len(saved_children) != len(children))):
                raw_children = _children(raw) or {}
                restored = {}
                for name, saved_child in saved_children.items():
                    key = keys[str(name)]
                    raw_child = raw_children.get(name, _ABSENT)
                    prefix = f"{path}{name}."
                    restored[key] = self._restored(children[key], saved_child, raw_child, prefix)
                return _replaced(value, restored)
            path += str(lost[0]) if lost else ""
        elif not isinstance(current, list | dict):  # A single value must fit the current type.
            with suppress(ValueError, PydanticUserError):
                approved = TypeAdapter(type(value)).validate_python(saved)
                if _plain(approved) == saved:
                    if not (raw is _ABSENT or isinstance(value, _FRESH)):
                        self.overruled.append(path.removesuffix("."))
                    return approved
        self.changed.append(path.removesuffix("."))
        return value


def with_defaults(raw: Any, saved: Any) -> Any:
    """The model's *raw* arguments, with the *saved* values of the fields that it has left out."""
    if isinstance(raw, dict) and isinstance(saved, dict):
        return saved | {name: with_defaults(value, saved.get(name)) for name, value in raw.items()}
    if isinstance(raw, list) and isinstance(saved, list) and len(raw) == len(saved):
        return list(map(with_defaults, raw, saved))
    return raw


def added_fields(current: Any, saved: Any, path: str = "") -> Iterator[str]:
    """The paths of the fields that *current* has and *saved* lacks. Both are saved forms."""
    if (saved_children := _children(saved)) is not None:
        for name, value in (_children(current) or {}).items():
            if name in saved_children:
                yield from added_fields(value, saved_children[name], f"{path}{name}.")
            else:
                yield f"{path}{name}"


def _children(value: Any) -> dict[Any, Any] | None:
    if isinstance(value, list | tuple):
        return dict(enumerate(value))
    if isinstance(value, BaseModel):
        declared = {name: getattr(value, name) for name in type(value).model_fields}
        return declared | (value.model_extra or {})
    if is_dataclass(value):
        return {field.name: getattr(value, field.name, None) for field in fields(value)}
    return value if isinstance(value, dict) else None


def _plain(value: Any) -> Any:
    if isinstance(value, list | tuple):
        return list(map(_plain, value))
    if isinstance(value, set | frozenset):
        return sorted(map(_plain, value), key=str)
    if (children := _children(value)) is not None:
        return {str(name): _plain(child) for name, child in children.items()}
    if isinstance(value, float) and not math.isfinite(value):
        return str(value)
    if not isinstance(value, Iterator):  # Reading would use it up.
        with suppress(ValueError):
            return to_jsonable_python(value, bytes_mode="base64")
    return f"<{type(value).__name__}>"


def _replaced(value: Any, children: dict[Any, Any]) -> Any:
    if isinstance(value, dict):
        return value | children
    if isinstance(value, list | tuple):
        return getattr(value, "_make", type(value))(children.values())
    copied = copy(value)
    for name, child in children.items():
        if child is not getattr(value, name, None):
            object.__setattr__(copied, name, child)  # It may be frozen.
    return copied

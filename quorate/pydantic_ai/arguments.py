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
        self, given: dict[str, Any], validated: dict[str, Any], tool: ToolDefinition
    ) -> None:
        self.changed: list[str] = []  # The paths whose saved value could not be restored.
        self.overruled: list[str] = []  # Paths where the saved value replaced a validator's.
        self._given = given
        self._offered = set(tool.parameters_json_schema.get("properties", ()))
        self._only = None  # A lone parameter whose fields the model sees as the parameters.
        if len(validated) == 1 and self._offered != validated.keys():
            ((name, value),) = validated.items()
            is_nested = isinstance(value, dict) and name in given
            if (
                not is_nested
                and not isinstance(value, list | tuple)
                and _members(value) is not None
            ):
                self._only = name
        self._root = validated[self._only] if self._only else validated

    def saved_form(self) -> dict[str, Any]:
        """The values as JSON, without the parameters that are hidden from the model."""
        values = _plain(self._root)
        has_aliases = not self._offered <= values.keys()
        visible = values.keys() if has_aliases else self._offered | self._given.keys()
        return {name: each for name, each in values.items() if name in visible}

    def restored(self, saved: dict[str, Any]) -> dict[str, Any]:
        """The validated arguments with the *saved* values. A new field keeps its value."""
        root = self._restored(self._root, saved, self._given, "")
        return {self._only: root} if self._only else dict(root)

    def _restored(self, value: Any, saved: Any, given: Any, path: str) -> Any:
        """Return *value* with the *saved* values put back, and note the paths that differ."""
        # Equal texts count as equal, so a parameter may change its type, as from "7" to 7.
        today = _plain(value)
        if today == saved or str(today) == str(saved):
            return value
        members, former = _members(value), _members(saved)
        if members is not None and former is not None and type(today) is type(saved):
            is_default_dict = given is _ABSENT and isinstance(value, dict)
            needs_same_length = isinstance(saved, list) or is_default_dict
            keys = {str(key): key for key in members}
            lost = [key for key in former if str(key) not in keys]
            if not (lost or (needs_same_length and len(former) != len(members))):
                written = _members(given) or {}
                kept = {}
                for name, each in former.items():
                    key = keys[str(name)]
                    own = written.get(name, _ABSENT)
                    kept[key] = self._restored(members[key], each, own, f"{path}{name}.")
                return _replaced(value, kept)
            path += str(lost[0]) if lost else ""
        elif not isinstance(today, list | dict):
            with suppress(ValueError, PydanticUserError):
                approved = TypeAdapter(type(value)).validate_python(saved)
                if _plain(approved) == saved:
                    if not (given is _ABSENT or isinstance(value, _FRESH)):
                        self.overruled.append(path.removesuffix("."))
                    return approved
        self.changed.append(path.removesuffix("."))
        return value


def with_defaults(given: Any, saved: Any) -> Any:
    """The model's *raw* arguments, with the *saved* values of the fields that it has left out."""
    if isinstance(given, dict) and isinstance(saved, dict):
        return saved | {name: with_defaults(each, saved.get(name)) for name, each in given.items()}
    if isinstance(given, list) and isinstance(saved, list) and len(given) == len(saved):
        return list(map(with_defaults, given, saved))
    return given


def added_fields(today: Any, saved: Any, path: str = "") -> Iterator[str]:
    """The paths of the fields that *current* has and *saved* lacks. Both are saved forms."""
    if (former := _members(saved)) is not None:
        for name, each in (_members(today) or {}).items():
            if name in former:
                yield from added_fields(each, former[name], f"{path}{name}.")
            else:
                yield f"{path}{name}"


def _members(value: Any) -> dict[Any, Any] | None:
    if isinstance(value, list | tuple):
        return dict(enumerate(value))
    if isinstance(value, BaseModel):
        declared = {name: getattr(value, name) for name in type(value).model_fields}
        return declared | (value.model_extra or {})
    if is_dataclass(value):
        return {each.name: getattr(value, each.name, None) for each in fields(value)}
    return value if isinstance(value, dict) else None


def _plain(value: Any) -> Any:
    if isinstance(value, list | tuple):
        return list(map(_plain, value))
    if isinstance(value, set | frozenset):
        return sorted(map(_plain, value), key=str)
    if (members := _members(value)) is not None:
        return {str(name): _plain(each) for name, each in members.items()}
    if isinstance(value, float) and not math.isfinite(value):
        return str(value)
    if not isinstance(value, Iterator):  # Reading would use it up.
        with suppress(ValueError):
            return to_jsonable_python(value, bytes_mode="base64")
    return f"<{type(value).__name__}>"


def _replaced(value: Any, members: dict[Any, Any]) -> Any:
    if isinstance(value, dict):
        return value | members
    if isinstance(value, list | tuple):
        return getattr(value, "_make", type(value))(members.values())
    copied = copy(value)
    for name, each in members.items():
        if each is not getattr(value, name, None):
            object.__setattr__(copied, name, each)  # It may be frozen.
    return copied

"""Converts arguments and results to JSON's types by Django's rules, unless that drops values."""

from __future__ import annotations

from collections.abc import Mapping
from types import NoneType
from typing import Any

from quorate.conversion.annotations import tolerates_changes
from quorate.conversion.shapes.losses import check_repeated_keys
from quorate.django.interface import normalize_json

_SCALARS = (str, int, float, NoneType, bytes)
_UNCHANGED = frozenset({str, int, float, bool, NoneType})


def normalized_arguments(args: Any, kwargs: Any) -> tuple[Any, Any]:
    """Return stored arguments as a `TaskResult` has them. Another program may have sent bytes."""
    is_plain = type(args) is list and _UNCHANGED.issuperset(map(type, args))
    return args if is_plain else normalize_json(args), normalize_json(kwargs) if kwargs else {}


def as_json(value: Any) -> Any:
    """Return what Django's `normalize_json` makes of *value*.

    Raises:
        Loss: a part such as a `QueryDict` has several values for a key, and Django keeps only one.
        TypeError, ValueError: a part has no form in JSON.
    """
    if type(value) in _UNCHANGED:
        return value
    normalized = normalize_json(value)
    if type(normalized) in (dict, list) and not tolerates_changes.get():
        _check_mappings(value)
    return normalized


def _check_mappings(container: Any) -> None:
    if isinstance(container, Mapping):
        if type(container) is not dict:
            check_repeated_keys(container)
        container = container.values()
    for part in container:
        if not isinstance(part, _SCALARS):
            _check_mappings(part)

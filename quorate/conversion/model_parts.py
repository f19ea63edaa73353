"""The parts of a pydantic model that `classes.py` saves, and how a model is made of them.

No validator or `model_post_init` runs, and importing this module does not import pydantic.
"""

from __future__ import annotations

from collections.abc import Collection
from copy import deepcopy
from typing import Any

from quorate.conversion.shapes.members import is_model
from quorate.conversion.values import are_equal


def is_data(kind: Any) -> bool:
    """Whether it is a model, but no table of SQLModel, whose rows need more than their fields."""
    return is_model(kind) and not kind.model_config.get("table")


def public(model: Any) -> list[dict[str, Any]]:
    """Its fields, and its extra fields. `getattr` would warn of a deprecated one."""
    fields = {name: vars(model)[name] for name in type(model).model_fields}
    return [fields, model.__pydantic_extra__ or {}]


def excluded(value: Any) -> list[str]:
    """The fields that pydantic would not write, if *value* is one of its models or dataclasses."""
    return [
        name
        for name, field in getattr(type(value), "__pydantic_fields__", {}).items()
        if field.exclude
        or ((test := getattr(field, "exclude_if", None)) and test(getattr(value, name)))
    ]


def private_and_set(model: Any) -> list[str]:
    """The private attributes that do not have their default."""
    private, defaults = model.__pydantic_private__ or {}, _private_defaults(model, without=())
    kept = {name for name in private.keys() & defaults if are_equal(private[name], defaults[name])}
    return [name for name in model.__private_attributes__ if name not in kept]


def made_of(kind: Any, content: dict[str, Any], *, without: Collection[str]) -> Any:
    """Like `model_construct`, but by names alone, and *without* these private attributes."""
    model: Any = object.__new__(kind)
    fields, extra = vars(model), dict(content)
    for name, field in kind.model_fields.items():
        if name in content:
            fields[name] = extra.pop(name)
        elif not field.is_required():
            fields[name] = field.get_default(call_default_factory=True, validated_data=fields)
    has_extra = kind.model_config.get("extra") == "allow"
    state = {
        "__pydantic_fields_set__": set(content if has_extra else content.keys() - extra),
        "__pydantic_extra__": extra if has_extra else None,
        "__pydantic_private__": _private_defaults(model, without)
        if kind.__private_attributes__
        else None,
    }
    for name, part in state.items():
        if part is not None or not kind.__pydantic_root_model__:  # Its class has the None.
            object.__setattr__(model, name, part)
    return model


def _private_defaults(model: Any, without: Collection[str]) -> dict[str, Any]:
    from pydantic_core import PydanticUndefined  # noqa: PLC0415 - It is slow.

    defaults: dict[str, Any] = {}
    for name, private in model.__private_attributes__.items():
        if name in without:
            continue
        if getattr(private, "default_factory_takes_validated_data", False):
            defaults[name] = private.default_factory(vars(model) | defaults)
        elif private.default_factory is not None:
            defaults[name] = private.default_factory()
        elif private.default is not PydanticUndefined:
            defaults[name] = deepcopy(private.default)
    return defaults

"""The fields of dataclasses, TypedDicts and pydantic models, and their keys in plain values.

A `Member` describes one field, whatever kind of class it belongs to.
This module reads the attributes of pydantic's classes, but does not import pydantic.
"""

from __future__ import annotations

import dataclasses
import sys
from collections.abc import Mapping
from typing import (
    Annotated,
    Any,
    NamedTuple,
    NotRequired,
    Required,
    TypeVar,
    get_args,
    get_origin,
    is_typeddict,
)

from quorate.conversion.hints import hints_of

Path = tuple[Any, ...]  # The keys that lead to a value in nested objects.


class Member(NamedTuple):
    """One field of a class."""

    name: str
    hint: Any
    written_as: str  # Its key in the plain form of an instance.
    read_from: tuple[Path, ...]  # Where pydantic looks for it, in this order.
    is_required: bool
    field: Any = None  # Pydantic's `FieldInfo`, or the `Field` of a dataclass.

    @property
    def keys(self) -> list[str]:
        """The keys of an object under which pydantic finds the field itself."""
        return [path[0] for path in self.read_from if len(path) == 1]

    @property
    def path(self) -> Path:
        """Where to put the field for pydantic. A path that leads into a list cannot be used."""
        paths = (path for path in self.read_from if all(type(key) is str for key in path))
        return min(paths, key=len, default=(self.written_as,))


def is_model(kind: type) -> bool:
    """Whether *kind* is a subclass of pydantic's `BaseModel`."""
    return hasattr(kind, "__pydantic_serializer__") and hasattr(kind, "model_config")


def has_pydantic_fields(kind: type) -> bool:
    """Whether pydantic has made *kind*. An ordinary dataclass may have a serializer too."""
    return is_model(kind) or hasattr(kind, "__pydantic_fields__")


def is_typed_dict(kind: object) -> bool:
    """Whether *kind* is a TypedDict of `typing` or of `typing_extensions`."""
    return isinstance(kind, type) and issubclass(kind, dict) and hasattr(kind, "__required_keys__")


def has_members(kind: type) -> bool:
    """Whether the plain form of *kind* is an object with a key for each field."""
    return is_model(kind) or dataclasses.is_dataclass(kind) or is_typed_dict(kind)


def config_of(kind: Any) -> Any:
    """The configuration of a pydantic model or of a pydantic dataclass."""
    return kind.model_config if is_model(kind) else getattr(kind, "__pydantic_config__", {})


def is_rebuilt(kind: type) -> bool:
    """Whether *kind* is a TypedDict that is converted without its configuration and its notes."""
    return is_typeddict(kind) and sys.version_info < (3, 12)


def members_of(hint: Any, alias_generator: Any = None) -> list[Member]:
    """The fields of a class for which `has_members` is true, or of a NamedTuple.

    A dataclass or a TypedDict inside a pydantic model gets the model's *alias_generator*.
    """
    kind = get_origin(hint) or hint
    if has_pydantic_fields(kind):
        members = _of_pydantic(kind)
    elif dataclasses.is_dataclass(kind):
        members = [_with_aliases(member, alias_generator) for member in _of_dataclass(kind)]
    elif is_typed_dict(kind):
        members = [_with_aliases(member, alias_generator) for member in _of_typed_dict(kind)]
    else:
        hints = hints_of(kind)
        members = [_member(name, hints.get(name, Any), is_required=True) for name in kind._fields]
    arguments = dict(zip(getattr(kind, "__parameters__", ()), get_args(hint), strict=False))
    return [member._replace(hint=substituted(member.hint, arguments)) for member in members]


def substituted(hint: Any, arguments: Mapping[Any, Any]) -> Any:
    """Replace the type variables in *hint* by their *arguments*."""
    if isinstance(hint, TypeVar):
        return arguments.get(hint, hint)
    if not arguments or get_origin(hint) is None or not getattr(hint, "__parameters__", ()):
        return hint
    return hint[tuple(arguments.get(param, param) for param in hint.__parameters__)]


def _member(name: str, hint: Any, *, is_required: bool, field: Any = None) -> Member:
    return Member(name, hint, name, ((name,),), is_required, field)


def _with_aliases(member: Member, generator: Any) -> Member:
    if generator is None:
        return member
    if callable(generator):
        both, read, dumped = generator(member.name), None, None
    else:
        both, read, dumped = generator.generate_aliases(member.name)
    paths = tuple(alias_paths(read or both or member.name))
    return member._replace(written_as=dumped or both or member.name, read_from=paths)


def alias_paths(alias: Any) -> list[Path]:
    """The places that a string, an `AliasPath` or an `AliasChoices` names."""
    choices = [] if alias is None else getattr(alias, "choices", [alias])
    return [(item,) if isinstance(item, str) else tuple(item.path) for item in choices]


def _of_dataclass(kind: Any) -> list[Member]:
    hints = hints_of(kind)
    members = []
    for field in dataclasses.fields(kind):
        hint = hints.get(field.name, field.type)
        is_required = field.init and field.default is field.default_factory is dataclasses.MISSING
        members.append(_member(field.name, hint, is_required=is_required, field=field))
    return members


def _of_typed_dict(kind: Any) -> list[Member]:
    members = []
    for name, declared in (hints_of(kind) or kind.__annotations__).items():
        # `__required_keys__` is wrong for a key whose annotation is text and has a qualifier.
        hint, is_required = declared, name in kind.__required_keys__
        inner = get_args(hint)[0] if get_origin(hint) is Annotated else hint
        while (origin := get_origin(inner)) in (Required, NotRequired) or _is_read_only(origin):
            is_required = is_required if _is_read_only(origin) else origin is Required
            hint = inner = get_args(inner)[0]
        members.append(_member(name, hint, is_required=is_required))
    return members


def _is_read_only(origin: object) -> bool:
    return getattr(origin, "_name", None) == "ReadOnly"


def _of_pydantic(kind: Any) -> list[Member]:
    config = config_of(kind)
    fields = kind.model_fields if is_model(kind) else kind.__pydantic_fields__
    reads_names = config.get("populate_by_name") or config.get("validate_by_name")
    members = []
    for name, field in fields.items():
        alias = field.validation_alias if config.get("validate_by_alias", True) else None
        paths = alias_paths(alias)
        if reads_names or not paths:
            paths.append((name,))
        key = field.serialization_alias or name
        is_required = field.is_required()
        members.append(Member(name, field.annotation, key, tuple(paths), is_required, field))
    return members

"""Writes the reference of `quorate.types`: the fields of each response, from their annotations.

It spells the types itself, because their `repr` changes with the version of Python.
"""

import json
import re
from collections.abc import Iterator, Mapping
from functools import cache
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Literal,
    NotRequired,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

from quorate.protocol import types
from quorate.protocol.types.values import Keywords
from scripts.manual.reference.markup import escaped, names

SHARED_MIN = 4  # Fewer fields are easier to read in place than behind a link.
LINKED_WORDS_MIN = 5  # A type whose description has fewer words is spelled out in each field.


def responses() -> Iterator[str]:
    """Describe each type. The fields that it shares with another type are behind a link."""
    kinds = {name: getattr(types, name) for name in sorted(types.__all__)}
    fields = {name: _fields(kind) for name, kind in kinds.items() if is_typeddict(kind)}
    for name, kind in kinds.items():
        yield f"## {name}"
        if name not in fields:
            yield _described(kind, {})
        elif base := _base(fields[name], fields):
            yield f"All fields of [`{base}`](#{base.lower()}), and:"
            yield "\n".join(field for field in fields[name] if field not in fields[base])
        elif len(fields[name]) >= SHARED_MIN and set(fields[name]) < set(fields["Task"]):
            yield f"These fields of [`Task`](#task): {names(get_type_hints(kind))}."
        else:
            yield "\n".join(fields[name])


def _fields(kind: Any) -> list[str]:
    hints = get_type_hints(kind, include_extras=True).items()
    return [f"- **{field}**: {_described(hint, _linked())}" for field, hint in hints]


def _base(own: list[str], fields: Mapping[str, list[str]]) -> str | None:
    """Return the largest type that has only fields of *own*, and at least half of them.

    The descriptions are compared, because a `TypedDict` of Python 3.11 forgets its base classes.
    """
    least = max(SHARED_MIN, len(own) / 2)
    bases = (name for name, each in fields.items() if len(each) >= least and set(each) < set(own))
    return max(bases, key=lambda name: len(fields[name]), default=None)


@cache
def _linked() -> dict[str, Any]:
    """Return the types of single values that fields name, instead of repeating what they say."""
    kinds = {name: getattr(types, name) for name in sorted(types.__all__)}
    return {
        name: kind
        for name, kind in kinds.items()
        if not is_typeddict(kind) and len(_described(kind, {}).split()) >= LINKED_WORDS_MIN
    }


def _name_of(hint: Any, linked: Mapping[str, Any]) -> str | None:
    """Return the name of the type in *linked* that *hint* is, perhaps with further notes."""
    for name, kind in linked.items():
        if get_origin(hint) is get_origin(kind) is Annotated:
            if get_args(hint)[: len(get_args(kind))] == get_args(kind):
                return name
        elif hint == kind:
            return name
    return None


def _described(hint: Any, linked: Mapping[str, Any]) -> str:
    text = _spelled(hint, linked)
    inner = [name for name in re.findall(r"\w+", text) if name in types.__all__]
    shown = f"[`{text}`](#{inner[0].lower()})" if inner else f"`{text}`"
    return " ".join([f"{shown}.", *_notes(hint, linked)])


def _spelled(hint: Any, linked: Mapping[str, Any]) -> str:
    if name := _name_of(hint, linked):
        return name
    origin, arguments = get_origin(hint), get_args(hint)
    if origin is Annotated:
        return _spelled(arguments[0], linked)
    if origin is NotRequired:
        return f"NotRequired[{_spelled(arguments[0], linked)}]"
    # Python caches equal types, so the order of their members depends on what was imported first.
    if origin in (Union, UnionType):
        members = {_spelled(each, linked) for each in arguments}
        return " | ".join(sorted(members, key=lambda member: (member == "None", member)))
    if origin is Literal:
        values = (json.dumps(each) if isinstance(each, str) else str(each) for each in arguments)
        return " | ".join(sorted(values))
    if origin is not None:
        return f"{origin.__name__}[{', '.join(_spelled(each, linked) for each in arguments)}]"
    return "None" if hint is NoneType else str(hint.__name__)


def _notes(hint: Any, linked: Mapping[str, Any]) -> list[str]:
    if name := _name_of(hint, linked):
        return list(filter(None, map(_note, get_args(hint)[len(get_args(linked[name])) :])))
    if get_origin(hint) is NotRequired:
        return _notes(get_args(hint)[0], linked)
    if get_origin(hint) in (Union, UnionType):
        return sorted(note for member in get_args(hint) for note in _notes(member, linked))
    if get_origin(hint) is Annotated:
        return list(filter(None, map(_note, hint.__metadata__)))
    return []


def _note(annotation: object) -> str:
    match annotation:
        case str():
            return escaped(annotation)
        case Keywords(keywords={"enum": list(values) | tuple(values)}):
            return f"Values: {names(values)}."
        case Keywords(keywords={"format": "date-time"}):
            return "A time (RFC 3339)."
    return ""

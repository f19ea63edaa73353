"""Finds the places in a value that its annotation wants encrypted.

A place stays clear only if the annotation certainly allows that. So a type whose plain form is not
known here is encrypted as a whole, and so is a field that its class does not declare.
"""

from __future__ import annotations

import dataclasses
import re
import sys
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence, Set
from enum import Enum
from functools import cached_property, lru_cache, reduce
from types import GenericAlias, NoneType, UnionType
from typing import Annotated, Any, ForwardRef, Literal, TypeVar, Union, get_args, get_origin

from quorate.conversion.hints import Namespace, hints_of, meanings, modules_of
from quorate.conversion.shapes.members import has_members, has_pydantic_fields, is_model, members_of

_LISTS = (list, deque, Sequence, Collection, Iterable)
_SCALARS = (NoneType, bool, int, float, str, bytes)
_NAME = re.compile(r"[^\W\d][\w.]*")
_IN_TEXT = re.compile(r"\bEncrypted\[")


class Mark(Enum):
    """The note in `Annotated`. As an enumeration, it stays itself when pydantic copies it."""

    ENCRYPTED = "encrypted"


class Places:
    """The encrypted places of a value that has any of the types *hints*.

    The types of a union are not told apart: a place is encrypted if one of them says so.
    """

    def __init__(self, *hints: Any) -> None:
        self.is_clear = not any(map(has_encrypted, hints))
        options = [] if self.is_clear else [part for hint in hints for part in _options_of(hint)]
        # Repetitions would multiply at each level of a type that contains itself.
        self._options = [hint for at, hint in enumerate(options) if hint not in options[:at]]
        self.is_whole = any(  # Whether the value is encrypted as a whole.
            has_encrypted(option) and not _has_known_form(option) for option in self._options
        )

    def replace(self, data: Any, function: Callable[[Any], Any]) -> Any:
        """Return the plain value *data*, with what *function* returns for each encrypted place."""
        if self.is_whole:
            return function(data)
        if self.is_clear or data is None:
            return data
        if type(data) is dict and (self._of_fields or self._of_values):
            return {key: self._at(key).replace(item, function) for key, item in data.items()}
        if type(data) is list and self._of_items:
            return [self._of_items.replace(item, function) for item in data]
        return function(data)  # It does not have the annotated form, so all of it may be secret.

    def check(self, value: Any) -> None:
        """Raise `TypeError` if an object in *value* has an encrypted field in a clear place."""
        try:
            self._check(value)
        except RecursionError:
            raise ValueError("the value contains itself, or is nested too deeply") from None

    def _check(self, value: Any) -> None:
        if self.is_whole or type(value) in _SCALARS:
            return
        for name in encrypted_fields(value.__class__):
            if self._at(name).is_clear:
                kind = type(value).__qualname__
                raise TypeError(
                    f"{kind}.{name} is Encrypted, so a {kind} can be sent only as a parameter, a"
                    " result or a signal that is annotated with its class, or after"
                    f" @task(output={kind}), progress={kind} or checkpoint={kind}"
                )
        if isinstance(value, list | tuple | Set | deque):
            for item in value:
                places = self if self.is_clear else (self._of_items or _WHOLE)
                places._check(item)
        else:
            for key, item in entries_of(value):
                self._at(key)._check(item)

    def parts(self, value: Any) -> Iterator[Any]:
        """The single values in the encrypted places of a *value*, converted or not."""
        queue: list[tuple[Places, Any]] = [(self, value)]
        seen: set[tuple[int, int]] = set()  # A field that is not sent may lead back to its owner.
        for places, part in queue:
            if places.is_clear or (key := (id(places), id(part))) in seen:
                continue
            seen.add(key)
            if type(part) in _SCALARS:
                yield part
            elif isinstance(part, list | tuple | Set | deque):
                inner = _WHOLE if places.is_whole else (places._of_items or _WHOLE)
                queue += ((inner, item) for item in part)
            elif not (entries := entries_of(part)):
                yield part
            elif places.is_whole:
                queue += ((_WHOLE, item) for _, item in entries)
                keys = (name for name, _ in entries if not str(name).isidentifier())
                queue += ((_WHOLE, name) for name in keys)  # They are data, not names of fields.
            else:
                queue += ((places._at(name), item) for name, item in entries)

    def clear_places(self, name: str, around: tuple[list[Any], ...] = ()) -> Iterator[str]:
        """Name the places that stay clear. `[]` stands for each item, and `*` for each key.

        *around* has the types of the enclosing values, to notice a type that contains itself.

        Raises:
            TypeError: there are endlessly many.
        """
        if self.is_clear:
            yield name
        elif self._options in around:
            raise TypeError(f"the type of {name} contains itself: make the whole value Encrypted")
        elif not self.is_whole:
            fields = self._of_fields.items() or [("*", self._of_values)]
            parts = [("[]", self._of_items), *((f".{key}", places) for key, places in fields)]
            for step, places in parts:
                if places is not None:
                    yield from places.clear_places(name + step, (*around, self._options))

    def described(self, around: tuple[list[Any], ...] = ()) -> bool | dict[str, Any]:
        """Describe the encrypted places for other languages: True, False, or a dict of parts.

        Where a type contains itself, the inner value counts as a whole.
        """
        if self.is_clear or self.is_whole or self._options in around:
            return not self.is_clear
        around = (*around, self._options)
        parts = {"items": self._of_items, "values": self._of_values}
        described: dict[str, Any] = {k: v.described(around) for k, v in parts.items() if v}
        if self._of_fields:
            described["members"] = {k: v.described(around) for k, v in self._of_fields.items()}
        return described or True

    def _at(self, key: Any) -> Places:
        """The places in the value under *key*. An undeclared key's value is encrypted whole."""
        if self.is_clear:
            return self
        return self._of_fields.get(key, _WHOLE) if self._of_fields else (self._of_values or _WHOLE)

    @cached_property
    def _of_items(self) -> Places | None:
        hints = [get_args(option)[0] for option in self._options if _is_list(option)]
        return Places(*hints) if hints else None

    @cached_property
    def _of_values(self) -> Places | None:
        hints = [get_args(option)[1] for option in self._options if _is_dict(option)]
        return Places(*hints) if hints else None

    @cached_property
    def _of_fields(self) -> dict[str, Places]:
        """The places under each key that a field of one of the classes is written or read as."""
        of_any_key = [get_args(option)[1] for option in self._options if _is_dict(option)]
        hints: dict[str, list[Any]] = {}
        for kind in filter(_is_record, self._options):
            for member in members_of(kind):
                hint = _fields_of(kind).get(member.name, Any)
                for key, *deeper in ((member.name,), (member.written_as,), *member.read_from):
                    # With an `AliasPath`, the field lies somewhere inside the key's value.
                    key_hint = ENCRYPTED_ANY if deeper and has_encrypted(hint) else hint
                    hints.setdefault(key, [*of_any_key]).append(key_hint)
        return {key: Places(*key_hints) for key, key_hints in hints.items()}


def has_encrypted(hint: Any) -> bool:
    """Whether `Encrypted` occurs anywhere in an annotation, or in the classes that it names."""
    queue, seen = [hint], {id(hint)}
    for current in queue:
        if current is Mark.ENCRYPTED or (type(current) is str and _IN_TEXT.search(current)):
            return True
        new = {id(part): part for part in _parts_of(current) if id(part) not in seen}
        seen.update(new)
        queue.extend(new.values())
    return False


@lru_cache(maxsize=1024)
def encrypted_fields(kind: type) -> tuple[str, ...]:
    """The fields of a class in whose annotations `Encrypted` occurs."""
    return tuple(name for name, hint in _fields_of(kind).items() if has_encrypted(hint))


def is_in_use() -> bool:
    """Whether the program has imported `Encrypted`."""
    return "quorate.conversion.encryption.annotation" in sys.modules


def without_mark(hint: Any) -> Any:
    """Remove `Encrypted` from JSON's types, so that they are converted as they are without it."""
    origin, arguments = get_origin(hint), get_args(hint)
    if origin is Annotated and all(note is Mark.ENCRYPTED for note in arguments[1:]):
        return without_mark(arguments[0])
    if origin in (Union, UnionType):
        return Union[tuple(map(without_mark, arguments))]  # noqa: UP007 - `|` cannot join a tuple.
    if origin in (list, dict) and arguments:
        return GenericAlias(origin, tuple(map(without_mark, arguments)))
    return hint


def named_in(hint: Any, namespaces: list[Namespace]) -> Iterator[Any]:
    """What the names in the texts of an annotation stand for, if it cannot be evaluated whole."""
    origin, arguments = get_origin(hint), get_args(hint)
    if origin is not Literal:  # Its strings are values, and so are the notes of `Annotated`.
        for argument in arguments[:1] if origin is Annotated else arguments:
            yield from named_in(argument, namespaces)
    text = hint.__forward_arg__ if isinstance(hint, ForwardRef) else hint
    if type(text) is not str:
        return
    for name in _NAME.findall(text):
        first, *attributes = name.split(".")
        found = next(meanings(first, namespaces), None)
        yield reduce(lambda owner, part: getattr(owner, part, None), attributes, found)


def _parts_of(hint: Any) -> Iterable[Any]:
    if (origin := get_origin(hint)) is not None:
        return () if origin is Literal else (origin, *get_args(hint))
    if isinstance(hint, type):
        return (*_fields_of(hint).values(), *_arguments_of_bases(hint))
    if isinstance(hint, TypeVar):
        return (hint.__bound__, *hint.__constraints__)
    if isinstance(hint, ForwardRef):
        return (hint.__forward_arg__,)
    if type(hint).__name__ == "TypeAliasType":
        try:
            return (hint.__value__,)
        except NameError:  # It is evaluated only now, and may hide anything.
            return (Mark.ENCRYPTED,) if is_in_use() else ()
    return (hint.__supertype__,) if type(hint).__name__ == "NewType" else ()


def _arguments_of_bases(kind: type) -> list[Any]:
    bases = (base for cls in kind.__mro__ for base in vars(cls).get("__orig_bases__", ()))
    return [argument for base in bases for argument in get_args(base)]


@lru_cache(maxsize=1024)
def _fields_of(kind: Any) -> dict[str, Any]:
    """The annotation of each field, with its notes."""
    if not (has_members(kind) or (issubclass(kind, tuple) and hasattr(kind, "_fields"))):
        return {}
    members = members_of(kind)
    if has_pydantic_fields(kind):
        hints = {m.name: ENCRYPTED_ANY for m in members if Mark.ENCRYPTED in m.field.metadata}
    else:
        hints = hints_of(kind) or (kind.__annotations__ if issubclass(kind, tuple) else {})
    fields = {member.name: hints.get(member.name, member.hint) for member in members}
    for name, hint in fields.items():
        if named := tuple(named_in(hint, modules_of(kind))):
            # The hint has unevaluated text. This wrapper lets `has_encrypted` see what the text
            # names. Its form is unknown, so the field is then encrypted as a whole.
            fields[name] = GenericAlias(object, (hint, *named))
    return fields


def _options_of(hint: Any) -> Iterator[Any]:
    if get_origin(hint) in (Union, UnionType):
        for argument in get_args(hint):
            yield from _options_of(argument)
    else:
        yield hint


def _has_known_form(hint: Any) -> bool:
    return _is_list(hint) or _is_dict(hint) or _is_record(hint)


def _is_list(hint: Any) -> bool:
    origin, arguments = get_origin(hint), get_args(hint)
    return arguments[1:] == (...,) if origin is tuple else (origin in _LISTS and bool(arguments))


def _is_dict(hint: Any) -> bool:
    arguments = get_args(hint) if get_origin(hint) in (dict, Mapping) else ()
    return len(arguments) == 2 and not has_encrypted(arguments[0])


def _is_record(hint: Any) -> bool:
    """Whether *hint* is a class whose plain form has each field under a key of its own."""
    if not (isinstance(hint, type) and has_members(hint)):
        return False
    decorators = getattr(hint, "__pydantic_decorators__", None)
    return not (
        getattr(hint, "__pydantic_root_model__", False)
        or (decorators and (decorators.model_serializers or decorators.field_serializers))
        or any(map(has_encrypted, _arguments_of_bases(hint)))
    )


def entries_of(value: Any) -> Iterable[tuple[Any, Any]]:
    """The keys or field names of *value*, each with its value. Other values have none."""
    if isinstance(value, Mapping):
        return value.items()
    if is_model(type(value)):
        return {**vars(value), **(value.__pydantic_extra__ or {})}.items()
    fields = dataclasses.fields(value) if dataclasses.is_dataclass(type(value)) else ()
    return [(field.name, getattr(value, field.name, None)) for field in fields]


ENCRYPTED_ANY: Any = Annotated[Any, Mark.ENCRYPTED]  # The same as `Encrypted[Any]`.
_WHOLE = Places(ENCRYPTED_ANY)
NOWHERE = Places()

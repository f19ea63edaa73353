"""The shape of classes with fields: their aliases, and which fields are unset."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import Any, cast

from quorate.conversion.shapes.base import (
    SCALARS,
    Changed,
    Composite,
    Constants,
    Shape,
    ShapeOf,
    Simple,
    check_parts,
    is_equal,
)
from quorate.conversion.shapes.members import (
    Member,
    Path,
    config_of,
    is_model,
    is_rebuilt,
    is_typed_dict,
    members_of,
)

_EMPTY_FACTORIES = (list, dict, set, frozenset, tuple)
_NOTHING = object()
_OBJECT = Simple(object)


class Record(Composite):
    """A dataclass, a TypedDict or a pydantic model."""

    def __init__(self, hint: Any, shape_of: ShapeOf) -> None:
        super().__init__(hint, shape_of)
        self.is_pydantic = hasattr(self.kind, "__pydantic_serializer__")
        self.is_dict = is_typed_dict(self.kind)
        # The configuration of a class replaces that of the classes around it.
        has_config = self.is_pydantic or (config_of(self.kind) and not is_rebuilt(self.kind))
        self._inner = shape_of.within(self.kind) if has_config else shape_of
        self.has_pydantic_keys = self.is_pydantic or self._inner.alias_generator is not None
        self._class: Any = dict if self.is_dict else self.kind
        self.is_model = is_model(self.kind)
        self.is_root = getattr(self.kind, "__pydantic_root_model__", False)
        self.is_table = bool(config_of(self.kind).get("table"))  # A table of SQLModel.

    @cached_property
    def members(self) -> list[tuple[Member, Shape]]:
        members = members_of(self.hint, self._inner.alias_generator)
        return [(member, self._inner(member.hint)) for member in members]

    @property
    def parts(self) -> Iterable[Shape]:
        return [shape for _, shape in self.members]

    @cached_property
    def _read_keys(self) -> set[str]:
        return {path[0] for member, _ in self.members for path in member.read_from}

    @cached_property
    def _known_keys(self) -> set[str]:
        return self._read_keys | {member.written_as for member, _ in self.members}

    @cached_property
    def _tags(self) -> list[tuple[Member, Shape]]:
        """The fields that can tell this class from the others in a union."""
        return [(member, shape) for member, shape in self.members if isinstance(shape, Constants)]

    @cached_property
    def is_irregular(self) -> bool:
        return any(member.written_as not in member.keys for member, _ in self.members)

    def knows(self, data: Any) -> bool:
        """Whether *data* is a dict, and each of its keys belongs to a field."""
        return isinstance(data, dict) and data.keys() <= self._known_keys

    def refusal_of(self, data: Any) -> str | None:
        """Why pydantic does not read *data* as this class, if it does not."""
        try:
            self.read_part(self, data)
        except ValueError as error:
            return str(error)
        return None

    def read_part(self, shape: Shape, data: Any) -> Any:
        """Convert *data* to the type of *shape* alone. Raises `ValueError` if it does not fit."""
        return self._shape_of.converter(shape)(shape.prepared(data))

    def holds(self, value: Any) -> bool:
        if not self.is_dict:
            return isinstance(value, self.kind)
        return self.knows(value) and all(
            shape.holds(value[member.name]) if member.name in value else not member.is_required
            for member, shape in self.members
        )

    def may_be(self, data: Any) -> bool:
        if self.is_root:
            return self.members[0][1].may_be(data)
        return type(data) is dict and all(
            shape.may_be(data[key])
            for member, shape in self._tags
            for key in (*member.keys, member.written_as)
            if key in data
        )

    def prepared(self, data: Any) -> Any:
        if self.is_root:
            return self.members[0][1].prepared(data)
        if not self.needs_preparing or type(data) is not dict:
            return data
        prepared = dict(data)
        for member, shape in self.members:
            present = (path for path in member.read_from if _at(data, path) is not _NOTHING)
            path = next(present, None)
            if path is not None:
                _put(prepared, path, shape.prepared(_at(data, path)))
            elif member.written_as in data and member.written_as not in self._read_keys:
                # The field was written under another key than pydantic reads, so move it.
                _put(prepared, member.path, shape.prepared(prepared.pop(member.written_as)))
        return prepared

    def trimmed(self, value: Any, data: Any, *, keeps_unset: bool, is_option: bool = False) -> Any:
        if not self.has_models or not isinstance(value, self._class):
            return data
        if self.is_root:
            return self.members[0][1].trimmed(value.root, data, keeps_unset=keeps_unset)
        if type(data) is not dict:
            return data
        fields = self.fields_of(value)
        set_fields = value.__pydantic_fields_set__ if self.is_model else fields
        trimmed = dict(data)
        moved = []  # They are put in last, because a new key may be another field's old one.
        for member, shape in self.members:
            name, key = member.name, member.written_as
            if name not in fields or key not in data:
                continue
            if shape.has_models:
                trimmed[key] = shape.trimmed(fields[name], data[key], keeps_unset=keeps_unset)
            if name not in set_fields:
                is_tag = is_option and isinstance(shape, Constants) and shape.is_single
                is_needed = is_tag or (keeps_unset and fields[name] is not None)
                if not is_needed and is_default(member.field, fields[name], trimmed[key]):
                    del trimmed[key]
                    continue
            if self.is_irregular and key not in member.keys:
                moved.append((member.path, trimmed.pop(key)))
        for path, form in moved:
            _put(trimmed, path, form)
        return trimmed

    def check(self, sent: Any, arrived: Any) -> None:
        if not isinstance(sent, self._class):
            return
        has_same_type = isinstance(arrived, dict) if self.is_dict else type(sent) is type(arrived)
        if not has_same_type:
            raise Changed(sent, arrived)
        sent_fields, arrived_fields = self.fields_of(sent), self.fields_of(arrived)
        for name, shape in self._compared:
            before, after = sent_fields.get(name, _NOTHING), arrived_fields.get(name, _NOTHING)
            if before is _NOTHING or (type(before) is type(after) in SCALARS and before == after):
                continue
            if after is _NOTHING:
                raise Changed(sent, arrived)
            try:
                shape.check(before, after)
            except Changed as changed:
                changed.path.insert(0, name)
                changed.is_in_table |= self.is_table
                raise
        if self.is_model and (sent.__pydantic_extra__ or sent.__pydantic_private__):
            self._check_beside_fields(sent, arrived)

    @cached_property
    def _compared(self) -> list[tuple[str, Shape]]:
        """All fields but those that a dataclass computes and does not compare."""
        return [
            (member.name, shape)
            for member, shape in self.members
            if not isinstance(field := member.field, dataclasses.Field)
            or field.init
            or field.compare
        ]

    def _check_beside_fields(self, sent: Any, arrived: Any) -> None:
        if (sent.__pydantic_extra__ or {}).keys() != (arrived.__pydantic_extra__ or {}).keys():
            raise Changed(sent, arrived)
        if private := sent.__pydantic_private__:
            others = arrived.__pydantic_private__
            check_parts((key, _OBJECT, item, others.get(key)) for key, item in private.items())

    def fields_of(self, value: Any) -> Mapping[str, Any]:
        """The fields of an instance, by name."""
        if self.is_dict:
            return cast("dict[str, Any]", value)
        if self.is_model:  # `getattr` would warn about deprecated fields.
            return cast("dict[str, Any]", vars(value))
        return {member.name: getattr(value, member.name, _NOTHING) for member, _ in self.members}


def is_default(field: Any, value: Any, trimmed: Any) -> bool:
    """Whether a model that is made later, by another program, gives the field this value."""
    factory = field.default_factory
    if factory is None:
        default = field.default
        return value is default or (type(value) is type(default) and is_equal(value, default))
    if factory in _EMPTY_FACTORIES:
        return type(value) is factory and not value
    return type(value) is factory and is_model(factory) and trimmed == {}


def _at(data: Any, path: Path) -> Any:
    for key in path:
        data = data.get(key, _NOTHING) if type(data) is dict else _NOTHING
    return data


def _put(data: dict[str, Any], path: Path, value: Any) -> None:
    """Put *value* into *data*. The objects on the way are copied."""
    *parents, key = path
    for parent in parents:
        inner = data.get(parent)
        data[parent] = dict(inner) if isinstance(inner, dict) else {}
        data = data[parent]
    data[key] = value

"""Read the fields of bodies and queries, and describe them in `/openapi.json`.

A `Shape` lists the fields of one object. It refuses unknown fields and reports all errors at once.
`field_types.py` has the rules for single values.

Other languages send null for what they have not set, and PHP sends `[]` for an empty object. So an
optional field that is null counts as omitted, unless its check takes null as a value.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any, Generic, TypeVar

from quorate.base.values.frozen_texts import UNKNOWN_FIELD
from quorate.protocol.validation.field_types import Check, Invalid, Schema

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
D = TypeVar("D")

ERRORS_MAX = 50  # Maximum number of invalid fields that a response reports.
_NAME_CHARACTERS_MAX = 64  # Error messages truncate unknown field names to this length.


class Field(Generic[T_co]):
    """One field of an object: its name, rule, description and default."""

    __slots__ = (
        "check", "default", "default_value", "description", "has_default", "is_required", "name",
        "takes_null",
    )  # fmt: skip

    def __init__(
        self,
        name: str,
        check: Check[T_co],
        description: str,
        *,
        is_required: bool = False,
        default: object = None,
    ) -> None:
        """*default* has the form that a client would send; None means that there is no default."""
        self.name = name
        self.check = check
        self.description = description
        self.is_required = is_required
        self.default = default
        self.has_default = default is not None
        # The value of an omitted field; None if there is no default.
        self.default_value: Any = check(default) if self.has_default else None
        self.takes_null = _takes_null(check)

    @property
    def schema(self) -> Schema:
        """The field as JSON Schema. Generated clients send its `default` with every request."""
        described = {**self.check.schema, "description": self.description}
        return described | ({"default": self.default} if self.has_default else {})


class Shape:
    """The fields of one object, with its name in `/openapi.json`."""

    def __init__(
        self,
        name: str,
        *fields: Field[Any],
        what: str = "the body",
        never_together: tuple[Field[Any], ...] = (),
        only_with: Mapping[str, str] = MappingProxyType({}),
        rule: Schema | None = None,
        misplaced: Mapping[str, str] = MappingProxyType({}),
        never_null: tuple[Field[Any], ...] = (),
        check: Callable[[Mapping[str, object], FieldValues], None] | None = None,
    ) -> None:
        """Declare the fields. Error messages call the object *what*.

        At most one of the fields *never_together* may be given. *only_with* maps a field to the
        field that must be given with it. *rule* is extra JSON Schema for other constraints between
        fields. It only documents them, so the caller or *check* must check them. *misplaced* has
        the error messages for fields that belong to a similar object. The fields *never_null* are
        the filters of a bulk change, which would reach more tasks if null counted as omitted.
        """
        self.name = name
        self.fields = fields
        self.what = what
        self._never_together = never_together
        self._only_with = only_with
        self._rule = rule or {}
        self._misplaced = misplaced
        self._check = check
        self._by_name = {field.name: field for field in fields}
        self._required = tuple(field.name for field in fields if field.is_required)
        self._omitted_if_null = frozenset(
            field.name
            for field in fields
            if not (field.is_required or field.takes_null or field in never_null)
        )

    @property
    def allows_empty(self) -> bool:
        """Whether an object without fields is valid."""
        return not self._required and self._rule.keys() <= {"dependentSchemas"}

    @property
    def schema(self) -> Schema:
        """The shape as JSON Schema."""
        properties = {field.name: field.schema for field in self.fields}
        schema: dict[str, object] = {"type": "object", "properties": properties}
        schema["additionalProperties"] = False
        if self._required:
            schema["required"] = list(self._required)
        if self._never_together:
            schema["not"] = {"required": [field.name for field in self._never_together]}
        if self._only_with:
            schema["dependentRequired"] = {name: [other] for name, other in self._only_with.items()}
        return {**schema, **self._rule}

    @property
    def reference(self) -> Schema:
        """A reference to the shape in `/openapi.json`."""
        return {"$ref": f"#/components/schemas/{self.name}"}

    def without_nulls(self, value: Mapping[str, object]) -> dict[str, Any]:
        """*value* without the fields that count as omitted, because they are null."""
        return {
            name: item
            for name, item in value.items()
            if item is not None or name not in self._omitted_if_null
        }

    def read(self, value: object) -> FieldValues:
        """Read *value*. Errors are not raised, but listed in the result."""
        if type(value) is not dict and not isinstance(value, Mapping):  # `isinstance` is slow.
            return self._read_non_object(value)
        fields = FieldValues()
        for name, item in value.items():
            if len(fields.errors) >= ERRORS_MAX:  # Further errors are not reported.
                return fields
            field = self._by_name.get(name)
            if field is None:
                fields.refuse(name[:_NAME_CHARACTERS_MAX], self._misplaced.get(name, UNKNOWN_FIELD))
                continue
            if item is None and name in self._omitted_if_null:
                return self.read(self.without_nulls(value))  # Again, as later checks use *value*.
            try:
                fields.values[name] = field.check.read(item)
            except Invalid as error:
                for path, message in error.errors:
                    fields.refuse(name + path, message)
        for name in self._required:
            if name not in value:
                fields.refuse(name, "is required")
        if self._never_together or self._only_with:
            self._check_combinations(value, fields)
        if self._check is not None:
            self._check(value, fields)
        return fields

    def nested(self) -> Check[FieldValues]:
        """The check for a field that contains this object."""

        def read(value: object) -> FieldValues:
            fields = self.read(value)
            fields.end()
            return fields

        return Check(read, self.schema)

    def _read_non_object(self, value: object) -> FieldValues:
        if value == []:  # PHP's empty object.
            return self.read({})
        fields = FieldValues()
        fields.refuse("", f"{self.what} must be an object")
        return fields

    def _check_combinations(self, value: Mapping[str, object], fields: FieldValues) -> None:
        present = [field.name for field in self._never_together if field.name in value]
        for name in present[1:]:
            fields.refuse(name, f"cannot be combined with {present[0]}")
        for name, other in self._only_with.items():
            if name in value and other not in value:
                fields.refuse(name, f"can only be given together with {other}")


class FieldValues:
    """The field values and validation errors that `Shape.read` returns.

    Call `end`, or `problems.raise_errors`, before using the values.
    """

    __slots__ = ("errors", "values")

    def __init__(self) -> None:
        self.values: dict[str, Any] = {}
        self.errors: list[tuple[str, str]] = []

    def __getitem__(self, field: Field[T]) -> T:
        """The field's value. An omitted field gives its default, or None if it has no default."""
        value: T = self.values.get(field.name, field.default_value)
        return value

    def get(self, field: Field[T], default: D) -> T | D:
        """The field's value, or *default* if it was omitted. Null counts if it `takes_null`."""
        value: T | D = self.values.get(field.name, default)
        return value

    def has(self, field: Field[T]) -> bool:
        """Whether the field was given with a valid value."""
        return field.name in self.values

    def refuse(self, name: str, message: str) -> None:
        """Add an error, for example about a combination of fields."""
        self.errors.append((name, message))

    @property
    def has_errors(self) -> bool:
        """Whether there is any error."""
        return bool(self.errors)

    def end(self) -> None:
        """Finish validating a nested object, and raise any errors that were collected.

        Raises:
            Invalid: there are errors; each has its path within this object.
        """
        if self.errors:
            raise Invalid(*((f".{name}" if name else "", text) for name, text in self.errors))


def _takes_null(check: Check[Any]) -> bool:
    try:
        check(None)
    except Invalid:
        return False
    return True

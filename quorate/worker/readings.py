"""Turns a call of a handler into a task's data, and back (docs/reference/parameters.md).

This module only decides which parameter gets which value; `Annotation` converts the values.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cached_property
from inspect import Parameter, Signature
from itertools import takewhile
from pathlib import PurePath
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin
from uuid import UUID

from quorate.client.submissions import ALL_ARGUMENTS
from quorate.conversion.annotations import Annotation, Misfit
from quorate.conversion.dropped_fields import declares_key, drops_key
from quorate.conversion.encryption.envelopes import is_envelope
from quorate.worker.kept_values import kept
from quorate.worker.signatures import all_have_names

# Values by the name of their parameter. That of `*args` is a list, and that of `**kwargs` a dict.
Arguments = dict[str, Any]
Sent = tuple[Any, str]  # The fields `data` and `argument` of a task.

_NO_OBJECTS = (NoneType, str, bytes, int, float, list, tuple, set, frozenset)
_SINGLE_VALUES = (
    *(NoneType, str, bytes, int, float, Decimal, Enum),
    *(date, time, timedelta, UUID, PurePath),
)
_ANY = (Any, object, Parameter.empty)

# If it is set, `bind` adds a warning whenever it has chosen between two meanings of the data.
ambiguities: ContextVar[list[str]] = ContextVar("quorate.doubts")


class Mismatch(Exception):
    """A call or data does not fit the parameters. The message continues the handler's name."""


class Reading:
    """The parameters of a signature that get data, which are all but that of the context.

    An only parameter gets the task's data unchanged. If there are several, the fields of an object
    are passed by name. Other data goes to the *main* parameter, so that a new parameter with a
    default does not change its meaning.
    """

    def __init__(
        self,
        signature: Signature,
        *,
        has_context: bool,
        annotation_of: Callable[[str], Annotation],
        write: Callable[[str, Any], Any],
        wrapper: Signature | None,
        is_first_vague: bool,
    ) -> None:
        """*write* gives the plain form of the value for a parameter. *wrapper* gets the calls.

        If *is_first_vague*, the first parameter has no type that tells data from the context. It is
        then sent by its name even if it is the only one, and a task without data does not fill it.
        """
        declared = list(signature.parameters.values())
        pops_context = has_context and declared[0].kind is not Parameter.VAR_POSITIONAL
        self._context = declared.pop(0) if pops_context else None
        self.has_context = has_context
        self.annotation_of = annotation_of
        self.write = write
        self.declared = tuple(declared)
        self._wrapper = wrapper
        self._is_first_vague = is_first_vague
        have_names = all_have_names(declared)
        self.is_called_by_name = have_names and wrapper is None  # If not, a call needs `as_call`.
        self.parameters = tuple(declared if have_names else map(_as_field, declared))
        self.names = {p.name for p in declared}
        self.only = declared[0].name if len(declared) == 1 else None
        self.var_positional = next(iter(self._of_kind(Parameter.VAR_POSITIONAL)), None)
        self.var_keyword = next(iter(self._of_kind(Parameter.VAR_KEYWORD)), None)
        self.positional = self._of_kind(Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
        self._keywords = {*self._of_kind(Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)}
        self._is_variadic = bool(self.var_positional or self.var_keyword)
        if self.only and not self._is_variadic:
            self.positional = [self.only]  # Releases take it by position even if it follows `*`.
        self._required = {p.name for p in self.parameters if p.default is p.empty}
        # The main parameter is the only required one, or the first if none is required.
        mains = [*self._required] or [p.name for p in declared[:1]]
        self._main = mains[0] if len(mains) == 1 else None

    def encode(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Sent:
        """Convert a call to what is sent. Raises `Mismatch`, and what `write` raises."""
        names = self.positional
        if args and not kwargs and len(args) == len(names) == len(self.parameters):  # Most calls.
            if self.only and not self._is_first_vague:
                return self.write(self.only, args[0]), self.only
            return {n: self.write(n, args[at]) for at, n in enumerate(names)}, ALL_ARGUMENTS
        return self.encode_arguments(self.arguments_of(args, kwargs))

    def encode_arguments(self, arguments: Arguments) -> Sent:
        """Like `encode`, for arguments that are known to fit."""
        if self.only and not self._is_first_vague and (arguments or self._sends_default):
            value = arguments.get(self.only, self.parameters[0].default)
            return self.write(self.only, value), self.only
        return self.fields_for(arguments) or None, ALL_ARGUMENTS

    def fields_for(self, arguments: Arguments) -> dict[str, Any]:
        """The plain values in the order of their parameters, so equal calls have equal bytes."""
        names = [parameter.name for parameter in self.parameters]
        return {name: self.write(name, arguments[name]) for name in names if name in arguments}

    def fits(self, count: int, keywords: Collection[str]) -> bool:
        """Whether a call may have *count* arguments by position, and these *keywords*."""
        if not keywords and count == len(self.positional) == len(self.parameters):
            return True
        filled, named = self.positional[:count], self._keywords.intersection(keywords)
        return (
            (len(filled) == count or self.var_positional is not None)
            and (len(named) == len(keywords) or self.var_keyword is not None)
            and named.isdisjoint(filled)
            and self._required <= named.union(filled)
        )

    def arguments_of(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Arguments:
        """Assign a call's values to the parameters, as Python does. Raises `Mismatch`."""
        if not self.fits(len(args), kwargs):
            raise _mismatch(self.declared, args, kwargs)
        arguments = dict(zip(self.positional, args, strict=False))
        if self.var_positional and (further := args[len(self.positional) :]):
            arguments[self.var_positional] = list(further)
        return self._with_keywords(arguments, kwargs)

    def as_call(self, arguments: Arguments) -> tuple[list[Any], dict[str, Any]]:
        """The reverse of `arguments_of`. A decorator gets the required parameters by position."""
        kwargs = dict(arguments)
        further = kwargs.pop(self.var_positional or "", ())
        others = kwargs.pop(self.var_keyword or "", {})
        # Values for `*args` can only follow all positional parameters.
        count = len(self.positional if further else self._of_kind(Parameter.POSITIONAL_ONLY))
        args = [kwargs.pop(p.name, p.default) for p in self.declared[:count]]
        args, kwargs = [*args, *further], {**kwargs, **others}
        if self._wrapper is not None:
            args += map(kwargs.pop, self._by_position(self._wrapper, len(args), kwargs))
        return args, kwargs

    def bind(self, data: Any, argument: str | None) -> Arguments:
        """Assign a task's data to the parameters. Raises `Mismatch`.

        *argument* names the parameter that the data is for. It is `ALL_ARGUMENTS` for an object
        with all arguments, and None if the submitter did not say.
        """
        if argument in self.names:
            if self.only and not self._is_variadic:
                return {argument: data}
            return self.bind_fields({argument: data})
        if self.var_keyword and argument not in (None, ALL_ARGUMENTS) and not self._required:
            return self.bind_fields({argument: data})  # `**kwargs` takes the unknown name.
        if argument is None and not data and type(data) in (dict, list) and self._ignores_empty:
            return {}
        main = self._main
        is_for_main = self._is_for_only if self.only else self._is_for_main
        if main is None or not is_for_main(main, data, argument):
            return self.bind_fields(data)
        return self.bind_fields({main: data}) if self._is_variadic else {main: data}

    def bind_fields(self, data: Any) -> Arguments:
        """Assign an object's fields by name, as their order has no meaning. Raises `Mismatch`."""
        fields = {} if data is None else data
        if not isinstance(fields, dict):
            raise Mismatch(self._wrong_type_message(type(data).__name__))
        arguments = self._gather_variadic(fields) if self._is_variadic else dict(fields)
        if not self._required <= arguments.keys() <= self.names:
            raise _mismatch([*map(_as_field, self.declared)], (), arguments)
        return arguments

    @cached_property
    def object_parameter(self) -> str | None:
        """The parameter that may get a whole object whose keys name no parameter."""
        if self._main is None or self.only:
            return self._main
        hint = self.annotation_of(self._main).hint
        return self._main if self._required and hint not in _ANY and may_be_object(hint) else None

    def _by_position(self, wrapper: Signature, count: int, kwargs: Arguments) -> list[str]:
        """Those of *kwargs* that follow *count* arguments in the call of *wrapper*.

        A wrapper with `*args` gets all required ones, as from most callers: it may use them as the
        key of a cache. Others get as few as possible, because their order may differ.
        A wrapper with `**` gets no optional one, because it might keep that for itself unnoticed.
        """
        kinds = {parameter.kind for parameter in wrapper.parameters.values()}
        movable = self._required if Parameter.VAR_KEYWORD in kinds else kwargs.keys()
        ordered = self._of_kind(Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
        names = [*takewhile(movable.__contains__, ordered[count:])]
        usual = len(self._required.intersection(names)) if Parameter.VAR_POSITIONAL in kinds else 0
        for moved in sorted(range(len(names) + 1), key=lambda number: abs(number - usual)):
            with suppress(TypeError):
                named = dict.fromkeys(kwargs.keys() - names[:moved])
                positional = count + moved + (1 if self.has_context else 0)
                wrapper.bind(*range(positional), **named)  # A trial call, with dummy values.
                return names[:moved]
        return []

    def _of_kind(self, *kinds: object) -> list[str]:
        return [parameter.name for parameter in self.declared if parameter.kind in kinds]

    def _gather_variadic(self, fields: dict[str, Any]) -> Arguments:
        """Check the values for `*` and `**`. The latter also gets the unknown fields."""
        for name, kind, what in (
            (self.var_positional, (list, tuple), "a list"),
            (self.var_keyword, (dict,), "an object"),
        ):
            if name in fields and not isinstance(fields[name], kind):
                raise Mismatch(f": {name} must be {what}, not {type(fields[name]).__name__}")
        if self.var_keyword is None:
            return dict(fields)
        arguments = {name: value for name, value in fields.items() if name in self.names}
        self._with_keywords(arguments, arguments.pop(self.var_keyword, {}))
        unknown = {name: value for name, value in fields.items() if name not in self.names}
        return self._with_keywords(arguments, unknown)

    def _with_keywords(self, arguments: Arguments, keywords: Mapping[str, Any]) -> Arguments:
        """Add *keywords* to *arguments* in place, unknown ones under `**`. Returns *arguments*."""
        context, others = self._context, self.var_keyword
        if context and context.name in keywords and context.kind is not context.POSITIONAL_ONLY:
            raise Mismatch(f": multiple values for argument {context.name!r}")
        for name, value in keywords.items():
            place = arguments
            if others and name not in self._keywords:
                place = arguments.setdefault(others, {})
            if name in place:
                raise Mismatch(f": multiple values for argument {name!r}")
            place[name] = value
        return arguments

    def _wrong_type_message(self, kind: str) -> str:
        if names := ", ".join(parameter.name for parameter in self.parameters):
            return f" takes an object with {names}, not {kind}"
        reason = f", because {self._context.name!r} gets the context" if self._context else ""
        return f" takes no data{reason}; the task has data of the type {kind}"

    @cached_property
    def _sends_default(self) -> bool:
        """Whether the only parameter's default is data, and no marker that the worker replaces.

        Data is sent, because idempotency keys and `unique` compare it with that of earlier tasks.
        """
        if self._is_variadic:
            return False
        (parameter,) = self.parameters
        try:
            kept(self.write(parameter.name, parameter.default))
        except (TypeError, ValueError, OverflowError):
            return False
        return True

    @cached_property
    def _ignores_empty(self) -> bool:
        """Whether `{}` and `[]` mean "no data". As a value, they would turn a default false."""
        if self._required or self._is_variadic:
            return False
        if not self.declared:
            return True
        first = self.declared[0]
        if first.annotation is not first.empty:
            return _is_single_value(self.annotation_of(first.name).hint)
        # None says nothing of the type, and may mean "all" where `[]` means "none".
        return first.default is not None and _is_single_value(type(first.default))

    def _is_for_only(self, only: str, data: Any, argument: str | None) -> bool:
        """Whether the only parameter gets all of the data, not one field of it or its default."""
        if argument == ALL_ARGUMENTS:
            # The submitter's version may have had a parameter for each field of today's record.
            return bool(data) and only not in data and may_be_object(self.annotation_of(only).hint)
        if argument is not None:  # The parameter was renamed.
            return True
        if type(data) is dict and len(data) == 1 and only in data:
            return not self._is_first_vague and self._takes_whole(only, data)
        return data is not None or (bool(self._required) and not self._is_first_vague)

    def _takes_whole(self, only: str, data: dict[str, Any]) -> bool:
        """Decide for an object whose only key names the only parameter. Warn if in doubt."""
        has_object = type(data[only]) is dict and not is_envelope(data[only])
        if only == self.var_keyword:
            return not has_object
        annotation = self.annotation_of(only)
        if drops_key(annotation.shape, only):
            return False
        if not (has_object or _admits(annotation, data)):
            return False
        may_fit = may_be_object(annotation.hint) if has_object else annotation.hint in _ANY
        if may_fit and not declares_key(annotation.shape, only):
            text = annotation.note(
                f'gets all of the data {{"{only}": …}}. If it should get the member, send only the'
                f" member's value; if not, annotate it with a TypedDict that has the key {only!r}"
            )
            ambiguities.get([]).append(text)
        return True

    def _is_for_main(self, main: str, data: Any, argument: str | None) -> bool:
        """Whether the data is one value, although the handler has several parameters."""
        if isinstance(data, dict) and not is_envelope(data):
            # An object that only wraps another one is probably for a parameter that was renamed.
            is_wrapper = len(data) == 1 and isinstance(next(iter(data.values())), dict)
            return self.names.isdisjoint(data) and not is_wrapper and bool(self.object_parameter)
        if argument == ALL_ARGUMENTS:
            return False
        hint = self.annotation_of(main).hint
        if data is None:
            return bool(self._required) and NoneType in get_args(hint)
        # Such a list is meant as arguments by position, and `Annotation` would let it pass.
        takes_no_list = hint in (str, int, float, bool) or (self.var_positional and hint in _ANY)
        return not (isinstance(data, list) and takes_no_list)


def may_be_object(hint: Any) -> bool:
    """Whether a value of this type can be encoded as a JSON object."""
    origin = get_origin(hint) or hint
    if origin in (Union, UnionType):
        return any(map(may_be_object, get_args(hint)))
    return not (isinstance(origin, type) and issubclass(origin, _NO_OBJECTS))


def _is_single_value(hint: Any) -> bool:
    """Whether no value of this type is encoded as a JSON object or list."""
    origin = get_origin(hint)
    if origin in (Union, UnionType):
        return all(map(_is_single_value, get_args(hint)))
    if origin is Annotated:
        return _is_single_value(get_args(hint)[0])
    if hasattr(hint, "__supertype__"):  # A NewType.
        return _is_single_value(hint.__supertype__)
    if type(hint).__name__ == "TypeAliasType":
        return _is_single_value(hint.__value__)
    return origin is Literal or (isinstance(hint, type) and issubclass(hint, _SINGLE_VALUES))


def _admits(annotation: Annotation, fields: dict[str, Any]) -> bool:
    if annotation.shape is None:  # Such an annotation lets any object pass.
        return may_be_object(annotation.hint)
    try:
        annotation.read_clear(fields)
    except Misfit:
        return False
    return True


def _as_field(parameter: Parameter) -> Parameter:
    """The parameter as a field of a task's data: keyword-only, and `*` and `**` are optional."""
    empty: dict[object, object] = {Parameter.VAR_POSITIONAL: [], Parameter.VAR_KEYWORD: {}}
    default = empty.get(parameter.kind, parameter.default)
    return parameter.replace(kind=Parameter.KEYWORD_ONLY, default=default)


def _mismatch(
    parameters: Sequence[Parameter], args: Sequence[Any], kwargs: Mapping[str, Any]
) -> Mismatch:
    """Say why a call does not fit. `Signature.bind` is too slow for those that do."""
    try:
        Signature(parameters).bind(*args, **kwargs)
    except TypeError as error:
        return Mismatch(f": {error}")
    return Mismatch(": missing a positional-only argument")  # Some Pythons overlook that.

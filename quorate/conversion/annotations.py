"""Converts between annotated types and plain values, which JSON and msgpack can represent.

A *form* is a plain value that stands for a typed one. To *read back* is to convert a form as the
receiver would, and to compare what *arrives* with the original. A value is *clear* if it is not
encrypted. The functions at the end get the annotations of a handler from its signature.
"""

from __future__ import annotations

import inspect
import logging
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from functools import cached_property, partial
from types import NoneType, UnionType
from typing import TYPE_CHECKING, Annotated, Any, Union, get_args, get_origin

import msgpack

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.conversion import non_finite, unset_fields
from quorate.conversion.dropped_fields import unknown_keys
from quorate.conversion.encryption.envelopes import decrypt, encrypt, is_envelope
from quorate.conversion.encryption.masking import mask
from quorate.conversion.encryption.places import Places, has_encrypted, named_in, without_mark
from quorate.conversion.hints import evaluated, module_of
from quorate.conversion.refusals import UNSENDABLE, explained, place_of, placed_plain
from quorate.conversion.scrubbing import remember
from quorate.conversion.shapes.base import SCALARS, Changed, Shape
from quorate.conversion.shapes.losses import Losses, LostBehaviour
from quorate.conversion.shapes.making import shape_of
from quorate.conversion.shapes.members import has_pydantic_fields
from quorate.conversion.sizes import Oversized, check_size
from quorate.conversion.union_members import doubts
from quorate.conversion.values import Ambiguous, advice_for, are_equal, plain, will_encrypt
from quorate.runtime import once

if TYPE_CHECKING:
    from quorate.conversion.shapes.conversion import Conversion

VALUE_CHARACTERS_MAX = 100  # Longer values are shortened in error messages.
READ_BACK_MAX = 3  # How many results of one function and class are compared with what arrives.

_ANYTHING = (Any, object, inspect.Parameter.empty)
_OPEN = (*_ANYTHING, dict, dict[str, Any], Mapping[str, Any])
_SCALARS = (bool, int, float, str)
_JSON = (*_OPEN, *_SCALARS, NoneType, list)
_DRIFTS = "make the validator or `__post_init__` leave its own output unchanged"
# The reasons that quote nothing. Pydantic's others may, and so may the path to a value.
_SAFE_REASON = re.compile(rf"(\w+: Field required|Input should be a valid [a-z ,]+|{_DRIFTS})$")
_UNRESOLVED = "a name that cannot be resolved: define or import it at the top level of the module"
_LOOKS_ENCODED = (
    "the value looks as if it were encoded already, so it arrives decoded. Send the decoded value,"
    " or make it a field of a pydantic model"
)

# If it is set, `write` is lenient for all annotations: see `Rules.refuses_changes`.
tolerates_changes: ContextVar[bool] = ContextVar("quorate.tolerates_changes", default=False)

_READING = object()  # Stands for the warning about a value that should be encrypted.
_log = logging.getLogger(__name__)


class Misfit(ValueError):
    """A value does not fit its annotation. The message says what the value must be."""


class Annotation:
    """The annotated type of a parameter or a result.

    A value of the annotated type is read back equal, or cannot be written.

    A value of another type is converted if that loses nothing: for `int`, `"5"` becomes 5, but 1.5
    is refused. Values are never converted if the annotation is missing, or is not supported by
    pydantic.
    """

    def __init__(
        self,
        hint: Any,
        *,
        owner: str,
        is_optional: bool = False,
        is_result: bool = False,
        is_lenient: bool = False,
    ) -> None:
        """Take the type from *hint*. *owner* names the parameter or result in log messages.

        If it *is_lenient*, as for all results, a value that would arrive changed is only logged,
        and JSON's own types are not enforced. Work that is done must not fail for that.
        """
        self.declared = hint
        self._places = Places(hint)
        self.is_encrypted = not self._places.is_clear  # Whether any part of its values is.
        self.hint = hint = without_mark(hint) if self.is_encrypted else hint
        # A run that has an encrypted value encrypts those without a type too. `object` is a type.
        self.is_untyped = self.declared is Any or self.declared is inspect.Parameter.empty
        self._owner = owner
        # The keys of the warnings that were logged: `_READING`, the texts of notes, and owners.
        # Several steps may share one annotation, so each passes its own name as the *owner*.
        self._warned: set[object] = set()
        self._read_back: set[object] = set()  # ((owner, kind), n) for the nth spot check of a kind.
        self.checked: set[object] = set()  # The (owner, kind) pairs that need no more checks.
        self._is_optional = is_optional  # If true, None fits as well.
        self._is_result = is_result  # If true, its values are not written by `write`.
        self._is_lenient = is_result or is_lenient
        self._is_of_json = _is_of_json(hint)
        self._scalars = _scalars_in(hint)  # Empty unless the hint is one scalar type, or optional.
        self._restores_floats = is_result and self._is_of_json and non_finite.has_floats(hint)
        # Whether `read` may refuse a string, such as "maybe" for a bool, or "1.000" for an int.
        self._refuses_text = bool in self._scalars or self._scalars == {int}
        exact = frozenset(SCALARS) if hint in _ANYTHING else self._scalars
        self.exact_types = frozenset() if self.is_encrypted else exact  # They need no check.

    def __getstate__(self) -> dict[str, Any]:
        """Leave out the cached converters, which cannot be pickled."""
        return {
            name: value
            for name, value in vars(self).items()
            if not isinstance(getattr(type(self), name, None), cached_property)
        }

    def __repr__(self) -> str:
        is_detailed = get_origin(self.hint) is Annotated
        return inspect.formatannotation(get_args(self.hint)[0] if is_detailed else self.hint)

    def read(self, value: Any) -> Any:
        """Convert a plain value to the annotated type.

        Raises:
            Misfit: the value does not fit.
            EncryptionError: it cannot be decrypted.
        """
        if self.is_encrypted:
            return self.privately(self.read_clear, self.decrypted(value))
        if type(value) in self.exact_types:
            return value
        return self.read_clear(value)

    def read_result(self, value: Any, unset: str | None = None, *, checks: bool = True) -> Any:
        """Like `read`, with `as_returned` and `with_unset`."""
        if not self.may_change:
            return self.with_unset(self.read(value), unset)
        read = partial(self.as_returned, self.read_clear, checks=checks)
        result = self.privately(read, self.decrypted(value)) if self.is_encrypted else read(value)
        return self.with_unset(result, unset)

    def unset_marks(self, result: Any) -> Any:
        """The marks of the unset fields in *result*, or None. See `unset_fields.py`."""
        try:
            return unset_fields.marks_of(result) if self.has_models else None
        except RecursionError:  # A serializer leaves out the part that contains itself.
            self._warn("it contains itself, so all its fields arrive as set")
            return None

    def unset_text(self, result: Any) -> str | None:
        """What to store beside the *result* of a task, or None if no field is unset."""
        if not (marks := self.unset_marks(result)):
            return None
        text = unset_fields.to_text(marks, is_secret=self.is_encrypted)
        if len(text) > PAYLOAD_BYTES_MAX:
            self._warn("it has too many unset fields, so they arrive as set. Return fewer models")
            return None
        return text

    def with_unset(self, result: Any, unset: str | None) -> Any:
        """Unset the fields of a converted *result* that `unset_text` has named, and return it."""
        if unset is not None and self.has_models:
            try:
                unset_fields.unset(result, unset_fields.from_text(unset))
            except ValueError:
                raise Misfit("has an invalid `result_unset`") from None
        return result

    @cached_property
    def has_models(self) -> bool:
        """Whether what `read` returns may contain a pydantic model."""
        return self.shape is not None and self.shape.has_models

    def as_returned(self, read: Callable[[Any], Any], form: Any, *, checks: bool = True) -> Any:
        """Convert the clear *form* of a result with *read*, for a type that `may_change` it.

        The reader *checks* this, because the stored form is right, and the work must not fail.

        Raises:
            Misfit: it does not fit, or its class has changed it.
        """
        value, conversion = read(form), self._conversion
        assert conversion is not None
        try:
            conversion.completed(form, value)
        except ValueError as error:
            raise Misfit(f"must be {self!r}, not {short_repr(form)}: {error}") from None
        if checks and (changed := conversion.drift(form, value)):
            where = f" in {place_of(changed.path)}" if changed.path else ""
            raise Misfit(f"changes{where} whenever it is read as {self!r}: {_DRIFTS}")
        return value

    @cached_property
    def may_change(self) -> bool:
        """Whether `read` alone may give another result than was returned."""
        conversion = None if self._is_of_json else self._conversion
        return conversion is not None and conversion.may_change

    def mute_reading(self) -> None:
        """Stop `read` from warning about a clear value, which the caller is about to encrypt."""
        self._warned.add(_READING)

    def mute_results(self) -> None:
        """Stop the warnings about results without an owner, because the caller asks `loses`."""
        self._warned.add(None)

    def loses(self, value: Any, arrived: Any) -> bool:
        """Whether a part of *value* has *arrived* changed, and the annotation does not ask that."""
        conversion = None if self._is_of_json else self._conversion
        if conversion is not None and conversion.change(value, arrived):
            return True
        is_converted = type(arrived) in self._scalars
        return not (is_converted or self._losses is None or self._losses.first_in(value) is None)

    def note(self, text: str) -> str:
        """Return a warning about data, and log it once. *text* continues the parameter's name."""
        if once.mark(self._warned, text):
            _log.warning("%s %s", self._owner, text)
        return f"{self._owner} {text}"

    def read_clear(self, value: Any) -> Any:
        """Like `read`, for a value that is not encrypted."""
        if self._restores_floats:
            value = non_finite.restored(value, self.hint)
        if self._fits(value) or (conversion := self._conversion) is None:
            return value
        is_flag = type(value) is str and bool in self._scalars
        try:
            return conversion.read(value.strip() if is_flag else value)
        except ValueError as error:
            # Every string but the empty one would count as true.
            may_pass = self._is_of_json and self._is_lenient
            if may_pass and not (is_flag or isinstance(error, Ambiguous)):
                return value
            raise Misfit(f"must be {self!r}, not {short_repr(value)}: {error}") from error.__cause__

    def write(self, value: Any) -> Any:
        """Convert a value to a plain value, which `read` converts back.

        Raises:
            Misfit: `read` would not accept the written value, or would return another value.
            TypeError, ValueError, OverflowError: the value has no plain form, or loses its type.
            EncryptionError: it cannot be encrypted.
        """
        if type(value) in self.exact_types:
            return value
        self.check_size(value)
        if self.is_encrypted:
            self._places.check(value)
            return self.encrypted(self.privately(self._write_clear, value))
        return self._write_clear(value)

    def check_size(self, value: Any) -> None:
        """Raise `Oversized` if *value* is far too large for a task, whatever its form."""
        try:
            check_size(value)
        except Oversized:
            conversion = None if self._is_of_json else self._conversion
            if conversion is None or not conversion.has_serializers:  # One might compress it.
                raise

    def result_form(self, value: Any, owner: str | None = None) -> Any:
        """What to store for a result, which need not fit. Usually that is *value* itself."""
        if self._is_of_json or (conversion := self._conversion) is None:
            return value
        if conversion.may_refuse_defaults and (form := conversion.without_defaults(value)):
            return form[0]
        if not conversion.needs_reading_back:
            if self._is_result and owner not in self._warned:
                self._spot_check(conversion, value, owner)
            return value
        try:
            return self._best_form(conversion, value, owner)
        except Misfit as misfit:
            if not self.is_encrypted and conversion.shape.holds(value):
                self._warn(f"it {misfit}", owner)
        except UNSENDABLE:  # Storing it fails in the same way.
            pass
        return value

    def finite_form(self, form: Any, owner: str | None) -> Any:
        """A result's *form* with text for NaN and the infinities. It warns if one stays text."""
        numbers = plain(form)
        text_form = non_finite.as_text(numbers)
        restored: set[object] = set()
        with suppress(*UNSENDABLE):
            restored.update(non_finite.places(plain(self.read_clear(text_form))))
        for path in set(non_finite.places(numbers)) - restored:
            place = self._format_place(path)
            self._warn(f"{place}NaN or infinity arrives as str. Annotate it with float", owner)
        return text_form

    def _spot_check(self, conversion: Conversion, value: Any, owner: str | None) -> None:
        """Warn if one of the first results of its kind changes. To check all is too slow."""
        key = (owner, conversion.kind_of(value))
        if (key, READ_BACK_MAX) in self._read_back:  # The last spot check of this kind is done.
            if self._losses is None and not conversion.may_refuse_defaults:
                once.mark(self.checked, key)
            return
        number = 1  # Claim the first number that is still free.
        while not once.mark(self._read_back, (key, number)):
            number += 1
        with suppress(Exception):  # Storing or reading the result reports the same error.
            form = plain(value)
            arrived = conversion.completed(form, self.read_clear(form))
            if are_equal(value, arrived):
                return
            if (changed := conversion.change(value, arrived)) is None:
                self._warn_of_keys(conversion, form, arrived, owner)
                return
            # The log gets no value: the fields that a subclass adds may be private.
            place = self._format_place(changed.path)
            sent, got = type(changed.sent).__name__, type(changed.arrived).__name__
            what = f"{sent} arrives changed" if sent == got else f"{sent} arrives as {got}"
            self._warn(f"{place}{what}. {_advice_for_change(changed)}", owner)

    def _format_place(self, path: Sequence[object]) -> str:
        return f"in {place_of(path)}, " if path and not self.is_encrypted else ""

    def _warn_of_keys(
        self, conversion: Conversion, form: Any, arrived: Any, owner: str | None
    ) -> None:
        """Warn if reading *form* drops a key that its class does not declare."""
        if owner in self._warned:
            return
        doubt = next(doubts([conversion.shape], form, arrived), None)
        for record, key, fields in list(unknown_keys(conversion.shape, form)):
            if not has_pydantic_fields(kind := record.kind):
                what = "a key" if self.is_encrypted else f"the key {short_repr(key)}"
                advice = f"Declare it in {kind.__name__}, or leave it out"
                self._warn(f"{what} is dropped. {advice}", owner)
            elif not self._is_lenient:
                del fields[key]  # The model ignores it, but a worker would suspect other code.
        if doubt:
            self._warn("a key is dropped" if self.is_encrypted else str(doubt), owner)

    def warn_of_losses(self, value: Any, owner: str | None = None) -> None:
        """Warn, once for each *owner*, if a part of *value* would arrive as another type."""
        losses = self._losses
        if losses is None or owner in self._warned or (loss := losses.first_in(value)) is None:
            return
        is_converted = bool(self._scalars) or not self._is_of_json
        if is_converted and not isinstance(loss, LostBehaviour):
            with suppress(*UNSENDABLE):  # A conversion, or the user's validator, may fix it.
                arrived = self.read_clear(plain(self.result_form(value, owner)))
                if type(arrived) in self._scalars:
                    return
                if not self._scalars and are_equal(value, arrived):
                    return
        self._warn(loss.described(is_secret=self.is_encrypted), owner)

    def _warn(self, text: str, owner: str | None = None) -> None:
        """Report a change of a value. Unless the annotation is lenient, this raises `TypeError`."""
        if not (self._is_lenient or tolerates_changes.get()):
            raise TypeError(text)
        if once.mark(self._warned, owner if self._is_lenient else text):
            _log.warning("%s: %s", owner or self._owner, text)

    @cached_property
    def _losses(self) -> Losses | None:
        shape = shape_of(self.hint) if self._is_of_json else self.shape
        if shape is None:
            return None
        is_converted = not self._is_of_json
        losses = Losses(shape, is_converted=is_converted, allows_misfits=self._is_lenient)
        return losses if losses.are_possible else None

    def clear_places(self, name: str) -> Iterator[str]:
        """The places that stay clear in a value with this *name*, as in `name.rows[].id`."""
        return self._places.clear_places(name)

    def encrypted(self, value: Any) -> Any:
        """The plain form of *value*, encrypted where the annotation says so. It need not fit."""
        self.check_size(value)
        if type(value) is not str:
            self._places.check(value)
            value = self.privately(self._clear_result if self._is_result else placed_plain, value)
        return self._places.replace(value, encrypt)

    def _clear_result(self, value: Any) -> Any:
        form = placed_plain(self.result_form(value))
        self.warn_of_losses(value)
        return form

    def decrypted(self, value: Any) -> Any:
        """The plain *value* in clear, if the annotation expects encrypted parts."""
        if not self.is_encrypted:
            return value
        if not is_envelope(value):
            self._places.replace(value, self._note_if_clear)
        return decrypt(value)

    def _note_if_clear(self, part: Any) -> None:
        """Only warn: the value is stored already, and a refusal would strand older tasks."""
        if part is None or is_envelope(part):
            return
        remember(part)
        if once.mark(self._warned, _READING):
            _log.warning(
                "%s is Encrypted, but the cluster has a value of it in clear: it was sent by the "
                "name of its task type or signal, or by code without the annotation",
                self._owner,
            )

    def privately(self, convert: Callable[[Any], Any], value: Any) -> Any:
        """Convert the clear form of an encrypted value. A `Misfit` does not quote it."""
        if type(value) is self.hint and self._is_of_json and self._scalars:
            mask(value, self._places)
            return value
        token = will_encrypt.set(True)
        try:
            converted = convert(value)
        except Misfit as error:
            reason = _SAFE_REASON.search(str(error))
        else:
            mask(value, self._places)  # Not earlier: `str` would evaluate a lazy object.
            if converted is not value:
                mask(converted, self._places)
            return converted
        finally:
            will_encrypt.reset(token)
        text = f"must be {self!r}, not this {type(value).__name__} (encrypted, so it is not shown)"
        raise Misfit(f"{text}: {reason[0]}" if reason else text)

    def _write_clear(self, value: Any) -> Any:
        if value is None and self._is_optional:
            return value
        if self._is_of_json:
            if type(value) is str and self._refuses_text:
                self.read_clear(value)  # Only to raise now what the receiver would raise.
            form = value
        elif (conversion := self._conversion) is None:
            return self._unconverted(value)
        elif (form := conversion.one_pass_form(value)) is None:
            form = self._best_form(conversion, value)
        if self._losses is not None:
            self.warn_of_losses(value)
        return form

    def _best_form(self, conversion: Conversion, value: Any, owner: str | None = None) -> Any:
        """The usual plain form, or pydantic's JSON if only that is read back as *value*."""
        try:
            form, arrived = self._usual_form(conversion, value)
        except UNSENDABLE as error:  # This includes `Misfit`.
            if forms := conversion.json_forms_of(value):
                return forms[0]
            if isinstance(error, Misfit):
                raise
            may_quote = isinstance(error, TypeError) and not self.is_encrypted
            if may_quote and (cause := conversion.error_of_serializer(value)):
                raise Misfit(f"cannot be sent, because its serializer failed: {cause}") from cause
            raise explained(error, value) or error from None
        if are_equal(value, arrived):
            return form
        # The value arrives unequal. That is a fault only if a serializer's form would do better.
        forms = conversion.json_forms_of(value) if conversion.has_serializers else []
        if not forms:
            self._warn_of_keys(conversion, form, arrived, owner)
            return form
        if not conversion.is_serialized_form(form, arrived):
            return forms[0]
        self._warn(_LOOKS_ENCODED, owner)
        return form

    def _usual_form(self, conversion: Conversion, value: Any) -> tuple[Any, Any]:
        """The first form that is read back unchanged, and what arrives. Or raises `Misfit`."""
        first_misfit: Misfit | None = None
        for form in conversion.forms_of(value):
            try:
                arrived = self.read_clear(form)
            except Misfit as misfit:
                first_misfit = first_misfit or misfit
                continue
            if (changed := conversion.change(value, arrived)) is None:
                return form, arrived
            if first_misfit is None:
                first_misfit = Misfit(f"cannot be sent as {self!r}: {_describe_change(changed)}")
        assert first_misfit is not None
        raise first_misfit

    @property
    def is_known(self) -> bool:
        """Whether there is a type, and its plain form is known."""
        is_given = self.hint is not inspect.Parameter.empty
        return is_given and (self._is_of_json or self._conversion is not None)

    @property
    def has_sets(self) -> bool:
        """Whether what `read` returns may contain a set."""
        conversion = None if self._is_of_json else self._conversion
        return conversion is not None and conversion.has_sets

    @property
    def shape(self) -> Shape | None:
        """The structure of the type. It is None if `read` leaves objects and lists as they are."""
        conversion = None if self._is_of_json else self._conversion
        return None if conversion is None else conversion.shape

    def _unconverted(self, value: Any) -> Any:
        """Return *value* if it is plain. `read` could not convert any other value back."""
        try:
            msgpack.packb(value)
        except TypeError as error:
            advice = f"{advice_for(value)}, and annotate the type that you send"
            what = _UNRESOLVED if self._is_text else f"an unsupported type: {advice}"
            raise Misfit(f"cannot be sent as {self!r}, {what}") from error
        return value

    def _fits(self, value: Any) -> bool:
        """Whether *value* needs no conversion. This is quick, and does not need pydantic."""
        if type(value) in self._scalars or (value is None and self._is_optional):
            return True
        if self._is_of_json and self._is_lenient:
            return not (self._scalars and type(value) in _SCALARS)
        return self._is_of_json and _has_json_type(value, self.hint)

    @property
    def _is_text(self) -> bool:
        return isinstance(self.hint, str)

    @cached_property
    def _conversion(self) -> Conversion | None:
        if self._is_text:
            _log.warning("%s is not converted, because %r cannot be resolved", self._owner, self)
            return None
        from quorate.conversion.shapes.conversion import Conversion  # noqa: PLC0415 - It is slow.

        try:
            return Conversion(self.hint, is_result=self._is_result)
        except Exception as error:  # noqa: BLE001 - An annotation may be any expression.
            # Pydantic goes on to advise `arbitrary_types_allowed`, which converts nothing.
            reason = str(error).partition("\n")[0].partition(". Set `")[0]
            _log.warning(
                "%s is not converted to %r, an unsupported type: %s", self._owner, self, reason
            )
            return None


def _describe_change(changed: Changed) -> str:
    sent, arrived = short_repr(changed.sent), short_repr(changed.arrived)
    place = f"in {'.'.join(map(str, changed.path))}, " if changed.path else ""
    return f"{place}{sent} would arrive as {arrived}. {_advice_for_change(changed)}"


def _advice_for_change(changed: Changed) -> str:
    if changed.is_in_table:
        return "A table converts no fields: send its id, or a model without `table=True`"
    if changed.is_in_union:
        return "Give the types of the union different forms, such as a `Literal` field"
    kind = type(changed.sent)
    if kind is not type(changed.arrived) and issubclass(kind, type(changed.arrived)):
        return f"Annotate it with {kind.__name__}, or with a union that includes it"
    return (
        "Send what would be lost as a value of its own. If a validator or `__post_init__` changes"
        " it, make that leave its own output unchanged"
    )


def _is_of_json(hint: Any) -> bool:
    """Whether *hint* uses only JSON's types, as `list[str | None]` does."""
    origin, arguments = get_origin(hint), get_args(hint)
    if origin in (Union, UnionType, list):
        return all(map(_is_of_json, arguments))
    if origin is dict:
        return not arguments or (arguments[0] is str and _is_of_json(arguments[-1]))
    return hint in _JSON


def _has_json_type(value: Any, hint: Any) -> bool:
    """Whether the plain *value* fits a *hint* that uses only JSON's types."""
    if hint in _ANYTHING:
        return True
    kind, arguments = get_origin(hint) or hint, get_args(hint)
    if kind in (Union, UnionType):
        return any(_has_json_type(value, option) for option in arguments)
    if kind not in (list, dict, Mapping):
        return type(value) is kind or (kind is float and type(value) is int)
    if not isinstance(value, list | tuple if kind is list else dict):
        return False
    if not arguments or (inner := arguments[-1]) in _ANYTHING:
        return True
    items = value.values() if isinstance(value, dict) else value
    return all(type(item) is inner or _has_json_type(item, inner) for item in items)


def _scalars_in(hint: Any) -> frozenset[type]:
    """The types of values that fit a *hint* such as `int | None`. Empty for other hints."""
    kinds = get_args(hint) if get_origin(hint) in (Union, UnionType) else (hint,)
    scalars = frozenset(kind for kind in kinds if kind in _SCALARS)
    if len(scalars) != 1 or any(kind not in (*scalars, NoneType) for kind in kinds):
        return frozenset()
    return scalars | {int} if float in scalars else scalars


def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return the function's signature, even if its annotations use names that do not exist yet."""
    if sys.version_info >= (3, 14):
        from annotationlib import Format  # noqa: PLC0415 - Older versions lack the module.

        return inspect.signature(
            function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF
        )
    return inspect.signature(function, follow_wrapped=follow_wrapped)


def annotations_of(
    name: str, function: Callable[..., Any], parameters: Iterable[inspect.Parameter]
) -> dict[str, Annotation]:
    """Return the annotations of the function's *parameters*, and of its result as `return`."""
    # Get the signature again, because more names are defined now than when `@task` ran.
    signature = signature_of(function)
    annotations = {
        parameter.name: Annotation(
            resolved(signature.parameters[parameter.name].annotation, function),
            owner=f"the parameter {parameter.name!r} of {name!r}",
            is_optional=parameter.default is None,
        )
        for parameter in parameters
    }
    returned = resolved(signature.return_annotation, function)
    result = Annotation(returned, owner=f"the result of {name!r}", is_result=True)
    return annotations | {"return": result}


def resolved(annotation: Any, function: Callable[..., Any]) -> Any:
    """Evaluate an annotation of *function*. If that fails, return its text."""
    try:
        return evaluated(annotation, function)
    except Exception:  # noqa: BLE001 - An annotation may be any expression.
        text = getattr(annotation, "__forward_arg__", annotation)
    # A type that cannot be evaluated must still be encrypted if one of its names asks for that.
    is_encrypted = any(map(has_encrypted, named_in(text, [module_of(function)])))
    return f"Encrypted[{text}]" if is_encrypted and not has_encrypted(text) else text


def short_repr(value: object) -> str:
    """The `repr` of *value*, shortened for a message."""
    text = repr(value[:VALUE_CHARACTERS_MAX] if type(value) is str else value)
    return text if len(text) <= VALUE_CHARACTERS_MAX else f"{text[:VALUE_CHARACTERS_MAX]}…"

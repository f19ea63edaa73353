"""Chooses what to save of a function's result, and converts saved results back. It does no I/O."""

from __future__ import annotations

from collections.abc import Callable
from enum import Enum
from functools import partial
from typing import Any

from quorate.base.errors import EncryptionError
from quorate.base.values.constants import LARGE_BYTES_MAX
from quorate.conversion import step_results
from quorate.conversion.annotations import Misfit
from quorate.conversion.classes import Unsavable, differs
from quorate.conversion.encryption.envelopes import is_envelope, key_id_of, opened
from quorate.conversion.encryption.masking import mask
from quorate.conversion.encryption.places import NOWHERE, is_in_use
from quorate.conversion.results import ANYTHING, ResultType
from quorate.conversion.scrubbing import NO_RUN, RunSecrets, remember
from quorate.conversion.sizes import Oversized
from quorate.conversion.sorted_sets import with_sorted_sets
from quorate.conversion.values import are_equal
from quorate.worker.exceptions import message_of
from quorate.worker.kept_values import kept_encrypted, kept_plain, kept_result, kept_with_size
from quorate.worker.steps.core.journal import Saved
from quorate.worker.steps.versions import Rules

Kept = tuple[Any, int]  # A value as the cluster stores it, and its size.

_REASON_BYTES_MAX = 300  # So that a placeholder stays inline, where the cluster can recognise it.


def to_save(
    result: Any, returns: ResultType, rules: Rules, owner: Callable[[], str], *, is_secret: bool
) -> Kept:
    """What to save for a function's *result* since version 5. At worst that is a placeholder."""
    if returns.is_none:
        return None, 0
    try:
        copy, size = _chosen(result, returns, rules, owner)
        if step_results.has_classes(copy) and not is_secret:
            is_secret = returns.annotation.is_encrypted or _has_encrypted_fields(result)
        # The run masks it when the handler gets it. It must not mask the names of its classes.
        return kept_encrypted(copy, NO_RUN, LARGE_BYTES_MAX) if is_secret else (copy, size)
    except Exception as error:  # noqa: BLE001 - The user's class may raise any error.
        is_discreet = isinstance(error, Unsavable | Oversized | Misfit | EncryptionError)
        may_quote = is_discreet or not (is_secret or returns.annotation.is_encrypted)
        text = message_of(error).encode(errors="replace") if may_quote else b""
        reason = text[:_REASON_BYTES_MAX].decode(errors="ignore")
        return kept_with_size(step_results.placeholder(result, reason or type(error).__name__))


def converted(saved: Saved, returns: ResultType, rules: Rules, secrets: RunSecrets) -> Any:
    """The result of a completed step as the handler gets it. Raises `Misfit` or `Lost`."""
    result, annotation = saved.result(), returns.annotation
    if rules.keeps_classes and saved.kind == "function":
        if returns.is_none or type(result) in annotation.exact_types:
            return None if returns.is_none else result
        if type(result) is dict and (found := _of_classes(result, returns, secrets)):
            return found[0]
    read = returns.read_clear if annotation.is_encrypted else returns.read
    if annotation.may_change and rules.sets_late_fields and saved.kind != "signal":
        checks = rules.checks_results and saved.kind == "task"
        read = partial(annotation.as_returned, read, checks=checks)
    is_opened = False
    if annotation.is_encrypted:  # The caller may lack the run's context variables.
        result = secrets.run(annotation.decrypted, result)
        read = partial(secrets.run, partial(annotation.privately, read))
    elif type(result) is dict and is_envelope(result) and _opens(saved.kind, returns, rules):
        result, is_opened = secrets.run(opened, result), True
        read = partial(annotation.privately, read)
    keeps_types = rules.keeps_types and saved.kind == "function"
    value = step_results.restored(result, returns, read) if keeps_types else read(result)
    if saved.unset is not None and rules.keeps_unset:
        secrets.run(partial(annotation.with_unset, unset=saved.unset), value)
    if is_opened:
        secrets.run(mask, value)
    return with_sorted_sets(value) if returns.has_sets and rules.sorts_sets else value


def _chosen(result: Any, returns: ResultType, rules: Rules, owner: Callable[[], str]) -> Kept:
    """The annotation's form, unless reading that back loses something. Then one with classes."""
    annotation, plain = returns.annotation, kept_plain(result, LARGE_BYTES_MAX)
    if plain and type(result) in annotation.exact_types:
        return plain
    # A handler tests these with `is`, which a placeholder could not notice.
    is_tested = result is None or isinstance(result, bool | Enum)
    if is_tested and not (annotation.is_untyped or returns.shape.holds(result)):
        return _by_classes(result, returns, rules)
    if plain and not annotation.is_encrypted and annotation.result_form(result, owner()) is result:
        returns.read(plain[0])
        return step_results.escaped(plain[0]), plain[1]
    if annotation.is_untyped or not annotation.is_known:
        return _by_classes(result, returns, rules)
    try:
        kept, arrived = _by_annotation(result, returns)
    except Exception:
        if returns.shape.holds(result):
            return _by_classes(result, returns, rules)
        raise
    if type(arrived) in (list, tuple, set) and type(result) in (list, tuple, set):
        result = type(arrived)(result)
    converts = not (returns.is_loose and returns.shape.holds(result))
    if not (differs(result, arrived, converts=converts) or annotation.loses(result, arrived)):
        if type(result) is dict:
            annotation.result_form(result, owner())  # Only for the warning about a dropped key.
        return kept
    try:
        return _by_classes(result, returns, rules)
    except Unsavable:
        if are_equal(result, arrived):
            return kept
        raise


def _by_annotation(result: Any, returns: ResultType) -> tuple[Kept, Any]:
    """The annotation's form, and what is read from it."""
    annotation = returns.annotation
    annotation.mute_results()
    form = annotation.encrypted(result) if annotation.is_encrypted else result
    copy, size = kept_result(form, annotation, LARGE_BYTES_MAX)
    read = returns.read
    if annotation.may_change:
        read = partial(annotation.read_result, checks=False)
    arrived = read(copy)
    if marked := step_results.with_unset(copy, result, returns):
        return kept_with_size(marked, LARGE_BYTES_MAX), arrived
    return (step_results.escaped(copy), size), arrived


def _by_classes(result: Any, returns: ResultType, rules: Rules) -> Kept:
    form = step_results.with_classes(result, by_fields=rules.saves_fields)
    kept = kept_with_size(form, LARGE_BYTES_MAX)
    try:
        arrived = step_results.of_classes(kept[0], returns)
    except Misfit as misfit:
        raise Unsavable(f"it {misfit}") from None
    if differs(result, arrived, by_fields=rules.saves_fields):
        raise Unsavable("it comes back unequal")
    return kept


def _has_encrypted_fields(result: Any) -> bool:
    try:
        if is_in_use():
            NOWHERE.check(result)
    except TypeError:
        return True
    return False


def _of_classes(result: Any, returns: ResultType, secrets: RunSecrets) -> list[Any]:
    """A list with the value, if it was saved with its classes."""
    step_results.check_present(result)
    clear = NO_RUN.run(opened, result)
    if not step_results.has_classes(clear):
        return []
    value = step_results.of_classes(clear, returns)
    if clear is not result:
        secrets.run(partial(remember, key_id=key_id_of(result)), step_results.without_types(clear))
        secrets.run(partial(returns.annotation.privately, lambda same: same), value)
        secrets.run(mask, value)
    return [value]


def _opens(kind: str, returns: ResultType, rules: Rules) -> bool:
    """Whether the step's result may have been encrypted for want of a type."""
    if rules.encrypts_untyped:
        return kind != "signal"
    return kind == "task" and returns is not ANYTHING and returns.annotation.is_untyped

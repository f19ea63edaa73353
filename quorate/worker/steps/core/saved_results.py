"""Decrypts and converts the saved result of a step, by the rules of its version. It does no I/O."""

from __future__ import annotations

from functools import partial
from typing import Any

from quorate.conversion import step_results
from quorate.conversion.encryption.envelopes import is_envelope, opened
from quorate.conversion.encryption.masking import mask
from quorate.conversion.results import ANYTHING, ResultType
from quorate.conversion.scrubbing import RunSecrets
from quorate.conversion.sorted_sets import with_sorted_sets
from quorate.worker.steps.core.journal import Saved
from quorate.worker.steps.versions import Rules


def converted(saved: Saved, returns: ResultType, rules: Rules, secrets: RunSecrets) -> Any:
    """The result of a completed step as the handler gets it. Raises `Misfit` if it does not fit."""
    result, annotation = saved.result(), returns.annotation
    read = returns.read_clear if annotation.is_encrypted else returns.read
    if annotation.may_change and rules.checks_results and saved.kind != "signal":
        read = partial(annotation.as_returned, read)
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


def _opens(kind: str, returns: ResultType, rules: Rules) -> bool:
    """Whether the step's result may have been encrypted for want of a type."""
    if rules.encrypts_untyped:
        return kind != "signal"
    return kind == "task" and returns is not ANYTHING and returns.annotation.is_untyped

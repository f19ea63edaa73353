"""What `Encrypted` means for a Django task, whose values are JSON and are not converted.

If it occurs in the annotation of any parameter, all arguments are encrypted.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Any

from quorate.conversion.annotations import Annotation, signature_of
from quorate.conversion.encryption.places import ENCRYPTED_ANY
from quorate.conversion.results import encrypted_parameters, of_function
from quorate.django.interface import Task

_UNTYPED = Annotation(Any, owner="a Django task")
_CLEAR = Annotation(object, owner="a Django task")
_ENCRYPTED = Annotation(ENCRYPTED_ANY, owner="a Django task")


def of_arguments(task: Task[..., Any]) -> Annotation:
    """The annotation of the fields `args` and `kwargs` of the task's data."""
    return _ENCRYPTED if encrypted_parameters(task.func) else _CLEAR


def of_result(task: Task[..., Any]) -> Annotation:
    """The annotation of the task's result."""
    declared = of_function(task.func).annotation
    return _ENCRYPTED if declared.is_encrypted else _UNTYPED if declared.is_untyped else _CLEAR


@lru_cache(maxsize=1024)
def typed_fields(function: Callable[..., Any], *, takes_context: bool) -> tuple[str, ...]:
    """The fields of a task's data that a parent does not encrypt for want of a type."""
    parameters = list(signature_of(function).parameters.values())[takes_context:]
    is_untyped = any(each.annotation in (each.empty, Any, "Any") for each in parameters)
    return () if is_untyped and not encrypted_parameters(function) else ("args", "kwargs")

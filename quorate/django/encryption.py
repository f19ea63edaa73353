"""What `Encrypted` means for a Django task, whose values are JSON and are not converted.

If it occurs in the annotation of any parameter, all arguments are encrypted.
"""

from __future__ import annotations

from typing import Any

from quorate.conversion.annotations import Annotation
from quorate.conversion.encryption.places import ENCRYPTED_ANY
from quorate.conversion.results import encrypted_parameters, of_function
from quorate.django.interface import Task

_CLEAR = Annotation(Any, owner="a Django task")
_ENCRYPTED = Annotation(ENCRYPTED_ANY, owner="a Django task")


def of_arguments(task: Task[..., Any]) -> Annotation:
    """The annotation of the fields `args` and `kwargs` of the task's data."""
    return _ENCRYPTED if encrypted_parameters(task.func) else _CLEAR


def of_result(task: Task[..., Any]) -> Annotation:
    """The annotation of the task's result."""
    return _ENCRYPTED if of_function(task.func).annotation.is_encrypted else _CLEAR

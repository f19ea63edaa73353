"""The declared types of what a run reports: its output, its progress and its checkpoint.

A handler writes these values and a handle reads them, both by the declaration in `@task`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Literal

from quorate.conversion import non_finite
from quorate.conversion.annotations import Annotation, Misfit, resolved
from quorate.conversion.encryption.envelopes import ARGUMENT, decrypt, encrypt, is_marked

Report = Literal["output", "progress", "checkpoint"]

_UNTYPED = Annotation(Any, owner="a checkpoint")


class ReportTypes:
    """The types that one handler declares. A report without a type is any plain value."""

    def __init__(self, annotations: Mapping[Report, Annotation]) -> None:
        self.annotations = annotations
        self.encrypted = frozenset(kind for kind, hint in annotations.items() if hint.is_encrypted)

    @classmethod
    def of(
        cls, name: str, function: Callable[..., Any], hints: Mapping[Report, Any]
    ) -> ReportTypes:
        """Evaluate the *hints* of the handler *name*, as if they annotated its *function*."""
        annotations = {
            kind: Annotation(
                resolved(hint, function),
                owner=f"the {kind} of {name!r}",
                is_lenient=kind != "checkpoint",  # Only a checkpoint comes back to the handler.
            )
            for kind, hint in hints.items()
        }
        return cls(annotations)

    def is_untyped(self, kind: Report) -> bool:
        """Whether the handler declares no type for *kind*."""
        return kind not in self.annotations or self.annotations[kind].is_untyped

    def check_untyped(self, checkpoint: Any) -> None:
        """Raise `TypeError` if *checkpoint* has no declared type, and would come back changed."""
        if not self.is_untyped("checkpoint"):
            return
        try:
            _UNTYPED.write(checkpoint)
        except TypeError as error:
            raise TypeError(
                f"the checkpoint cannot be sent: {error}. Declare the checkpoint's type in"
                " @task(checkpoint=…)"
            ) from None

    def write(self, kind: Report, value: Any) -> Any:
        """The form in which the cluster stores *value*. None removes progress or a checkpoint.

        Raises:
            TypeError, ValueError, OverflowError: the value does not fit, or has no plain form.
            EncryptionError: it cannot be encrypted.
        """
        annotation = self.annotations.get(kind)
        if annotation is None or (value is None and kind != "output"):
            return value
        try:
            form = annotation.write(value)
        except Misfit as error:
            raise TypeError(f"the {kind} {error}") from error
        except TypeError as error:
            raise TypeError(f"the {kind} cannot be sent: {error}") from error
        return _marked(kind, form) if annotation.is_encrypted else form

    def read(self, kind: Report, value: Any) -> Any:
        """Reverse `write`. A workflow's output may have the encrypted values of its children.

        Raises:
            Misfit: the value does not fit.
            EncryptionError: it cannot be decrypted.
        """
        annotation = self.annotations.get(kind)
        if kind == "checkpoint" and is_marked(value) and value[ARGUMENT] == kind:
            value = value.get(kind) if kind in self.encrypted else decrypt(value.get(kind))
        if kind == "checkpoint":
            value = non_finite.unmarked(value)
        if annotation is None or value is None:
            return value if kind == "checkpoint" else decrypt(value)
        return annotation.read(value if annotation.is_encrypted else decrypt(value))

    def not_encrypted_by(self, other: ReportTypes) -> list[Report]:
        """The reports that are encrypted here, and that *other* would store in clear."""
        return sorted(self.encrypted - other.encrypted)


def write_encrypted(kind: Report, value: Any) -> Any:
    """Like `ReportTypes.write`, for a plain value without a type, in a run that has a secret."""
    return None if value is None and kind != "output" else _marked(kind, encrypt(value))


def _marked(kind: Report, form: Any) -> Any:
    """Wrap a checkpoint, so that it is not mistaken for one in clear."""
    return {kind: form, ARGUMENT: kind} if kind == "checkpoint" else form


UNDECLARED = ReportTypes({})

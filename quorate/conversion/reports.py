"""The declared types of what a run reports: its output, its progress and its checkpoint.

A handler writes these values and a handle reads them, both by the declaration in `@task`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Literal

from quorate.conversion.annotations import Annotation, Misfit, resolved
from quorate.conversion.encryption.envelopes import ARGUMENT, decrypt, is_marked

Report = Literal["output", "progress", "checkpoint"]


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
            kind: Annotation(resolved(hint, function), owner=f"the {kind} of {name!r}")
            for kind, hint in hints.items()
        }
        return cls(annotations)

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
        if kind == "checkpoint" and annotation.is_encrypted:
            return {kind: form, ARGUMENT: kind}  # Code that expects it in clear must not run.
        return form

    def read(self, kind: Report, value: Any) -> Any:
        """Reverse `write`. A workflow's output may have the encrypted values of its children.

        Raises:
            Misfit: the value does not fit.
            EncryptionError: it cannot be decrypted.
        """
        annotation = self.annotations.get(kind)
        if kind == "checkpoint" and is_marked(value) and value[ARGUMENT] == kind:
            if kind not in self.encrypted:
                raise Misfit("is encrypted, but @task does not declare it Encrypted")
            value = value.get(kind)
        if annotation is None or value is None:
            return value
        return annotation.read(value if annotation.is_encrypted else decrypt(value))

    def not_encrypted_by(self, other: ReportTypes) -> list[Report]:
        """The reports that are encrypted here, and that *other* would store in clear."""
        return sorted(self.encrypted - other.encrypted)


UNDECLARED = ReportTypes({})

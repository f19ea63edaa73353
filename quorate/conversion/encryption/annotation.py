"""`Encrypted[T]`: the type `T` for type checkers, with values that nodes cannot read.

Quorate itself must not import this module: `places.is_in_use` skips checks until a program has.
"""

from __future__ import annotations

from typing import Annotated, TypeAlias, TypeVar

from quorate.conversion.encryption.places import Mark

T = TypeVar("T")

Encrypted: TypeAlias = Annotated[T, Mark.ENCRYPTED]
"""Annotates an argument, a result or a field that nodes must not read: `Encrypted[str]`."""

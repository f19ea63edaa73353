"""Gives each run its own context of `decimal`.

That context is a mutable object in a context variable, so a copy of the variables still shares it.
"""

from __future__ import annotations

import contextvars
import decimal


def has_decimal_context() -> bool:
    """Whether the program has used `decimal`, whose context all runs would then share."""
    return any(isinstance(value, decimal.Context) for value in contextvars.copy_context().values())


def copy_decimal_context(_subject: object) -> None:
    """Middleware that keeps a run's precision and rounding from reaching other runs."""
    decimal.setcontext(decimal.getcontext().copy())

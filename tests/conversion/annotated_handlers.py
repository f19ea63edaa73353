"""Handlers whose annotations are text, and use names that do not exist when they are defined."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date
from typing import TYPE_CHECKING

from quorate import task
from tests.conversion.decorators import logged

if TYPE_CHECKING:
    import uuid
    from decimal import Decimal as Money

    from only_stubs import Missing

    from quorate import Context


@task
@logged
def remind(_context: Context, day: date) -> date:
    return day


@task
def pay(_context: Context, ids: list[uuid.UUID], price: Price) -> Money:
    return price.amount * len(ids)


@task
def unknown(value: Missing) -> Missing:
    return value


@dataclass
class Price:
    amount: Money

"""Handlers for the rows of CSV files."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date
from decimal import Decimal

from pydantic import BaseModel, Field

from quorate import task


@dataclass
class Invoice:
    zip_code: str
    due: date
    note: int | None


class Contact(BaseModel):
    is_active: bool = Field(alias="active?")


@task("invoice", priority="low")
def invoice(zip_code: str, total: Decimal, due: date, count: int = 1, dry_run: bool = True): ...


@task("whole")
def whole(it: Invoice): ...


@task("contact")
def contact(it: Contact): ...


@task("open")
def open_row(row: dict): ...

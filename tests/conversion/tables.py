"""Tables of SQLModel. Unlike `samples.py`, they work with the oldest pydantic too."""

import datetime as dt
import uuid
from decimal import Decimal

import sqlmodel


class InvoiceFields(sqlmodel.SQLModel):
    total: Decimal
    due: dt.date


class Customer(sqlmodel.SQLModel, table=True):
    id: int | None = sqlmodel.Field(default=None, primary_key=True)
    name: str
    invoices: list["Invoice"] = sqlmodel.Relationship()


class Invoice(InvoiceFields, table=True):
    id: uuid.UUID = sqlmodel.Field(default_factory=uuid.uuid4, primary_key=True)
    customer_id: int | None = sqlmodel.Field(default=None, foreign_key="customer.id")

"""Submits tasks with the transactions of SQLAlchemy.

The rest of Quorate does not import this package.
"""

from quorate.sqlalchemy.outbox import Outbox, RefusedRow, WaitingRow

__all__ = ["Outbox", "RefusedRow", "WaitingRow"]

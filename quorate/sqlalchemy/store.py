"""The outbox's table, and a relay's statements on it.

It never uses a connection that the application has checked out, unless the database is in memory.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import sqlalchemy as sa
from sqlalchemy.dialects import mysql

from quorate.client.outbox.mysql import ISOLATION_LEVEL_QUERY
from quorate.client.outbox.rows import ID_CHARACTERS, Row, groups_to_write
from quorate.sqlalchemy.connections import Connections


def table_in(metadata: sa.MetaData, name: str) -> sa.Table:
    """Define the table. It has no index besides its key, so that an INSERT is cheap."""
    return sa.Table(
        name,
        metadata,
        sa.Column("id", sa.String(ID_CHARACTERS), primary_key=True),
        # MySQL's TEXT ends at 64 KiB.
        sa.Column(
            "submission",
            sa.Text().with_variant(mysql.LONGTEXT(), "mysql", "mariadb"),
            nullable=False,
        ),
        sa.Column("trace", sa.Text),
        sa.Column("refusal", sa.Text),
        sa.Column("last_error", sa.Text),
        extend_existing=True,
    )


class TableStore:
    """The `Store` for a table and an engine, which may be the `sync_engine` of an async one."""

    has_one_writer = False  # No commit waits for the relay, so it could not help.
    stays_connected = True

    def __init__(self, engine: sa.Engine, table: sa.Table, options: Mapping[str, Any]) -> None:
        """*options* are the execution options of all statements."""
        self.connections = Connections(engine)
        self.is_private = self.connections.is_private
        self._is_mysql = engine.name in ("mysql", "mariadb")
        self._table = table
        self._options = options
        self._waits = table.c.refusal.is_(None)
        are_named = table.c.id.in_(sa.bindparam("ids", expanding=True))
        self._read = sa.select(*table.c[Row._fields]).where(are_named, self._waits)
        self._delete = table.delete().where(are_named)
        self._update = table.update().where(are_named)

    def waiting(self, *, after: str, limit: int, containing: Sequence[str] = ()) -> list[str]:
        row_id, submission = self._table.c.id, self._table.c.submission
        query = sa.select(row_id).where(row_id > after, self._waits).order_by(row_id).limit(limit)
        if containing:
            found = (submission.contains(text, autoescape=True) for text in containing)
            query = query.where(sa.or_(*found))
        return [row.id for row in self.execute(query).rows]

    def read(self, ids: Sequence[str]) -> list[Row]:
        return [Row(*row) for row in self.execute(self._read, {"ids": ids}).rows]

    def delete(self, ids: Sequence[str]) -> None:
        self.discard(ids)

    def discard(self, ids: Sequence[str]) -> int:
        """Delete those of the rows that exist, and return their number."""
        return self._write(self._delete, ids)

    def refuse(self, row_id: str, reason: str) -> None:
        self._write(self._update.values(refusal=reason), [row_id])

    def explain(self, ids: Sequence[str], reason: str) -> None:
        self._write(self._update.values(last_error=reason), ids)

    def release(self) -> None:
        self.connections.close()

    def execute(self, statement: sa.Executable, *values: Mapping[str, Any]) -> Executed:
        """Run *statement* in a transaction of its own: once, or once for each of the *values*."""

        def run(connection: sa.Connection) -> Executed:
            if self._is_mysql:
                level = connection.exec_driver_sql(ISOLATION_LEVEL_QUERY).scalar_one()
                connection.rollback()  # The level cannot change within a transaction.
                connection.execution_options(isolation_level=level)
            rows: list[Any] = []
            changed = 0
            for params in values or ({},):
                result = connection.execute(statement, params, execution_options=self._options)
                if result.returns_rows:
                    rows += result.all()
                else:
                    changed += result.rowcount
            connection.commit()
            return Executed(rows, changed)

        return self.connections.run(run)

    def _write(self, statement: sa.Executable, ids: Sequence[str]) -> int:
        groups = groups_to_write(ids, is_mysql=self._is_mysql)
        return self.execute(statement, *({"ids": group} for group in groups)).changed


class Executed(NamedTuple):
    """What a statement has read, or how many rows it has changed."""

    rows: Sequence[Any]
    changed: int

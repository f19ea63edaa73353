"""The outbox's table, and a relay's statements on it.

It never uses a connection that the application has checked out, unless the database is in memory.
"""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

import sqlalchemy as sa
from sqlalchemy.dialects import mysql

from quorate.gateway.client.outbox.courier import portal
from quorate.gateway.client.outbox.rows import ID_CHARACTERS, Row

if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import AsyncEngine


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

    def __init__(self, engine: sa.Engine, table: sa.Table, options: Mapping[str, Any]) -> None:
        """*options* are the execution options of all statements."""
        self.is_private = _is_in_memory(engine.url)
        # An async connection works only on the event loop that has opened it, and a `StaticPool`
        # gives the same connection to everybody.
        is_unsuited = engine.dialect.is_async or isinstance(engine.pool, sa.StaticPool)
        self._has_own_pool = is_unsuited and not self.is_private
        if self._has_own_pool:
            engine = sa.Engine(engine.pool.recreate(), engine.dialect, engine.url)
        self._engine = engine
        self._table = table
        self._options = options
        self._lock = threading.Lock()  # So that a relay takes only one connection from the pool.
        self._waits = table.c.refusal.is_(None)
        are_named = table.c.id.in_(sa.bindparam("ids", expanding=True))
        self._read = sa.select(*table.c[Row._fields]).where(are_named, self._waits)
        self._delete = table.delete().where(are_named)

    def waiting(self, *, after: str, limit: int) -> list[str]:
        row_id = self._table.c.id
        query = sa.select(row_id).where(row_id > after, self._waits).order_by(row_id).limit(limit)
        return [each.id for each in self.execute(query).rows]

    def read(self, ids: Sequence[str]) -> list[Row]:
        return [Row(*each) for each in self.execute(self._read, {"ids": ids}).rows]

    def delete(self, ids: Sequence[str]) -> None:
        self.execute(self._delete, {"ids": ids})

    def refuse(self, row_id: str, reason: str) -> None:
        self.execute(self._table.update().where(self._table.c.id == row_id).values(refusal=reason))

    def explain(self, ids: Sequence[str], reason: str) -> None:
        rows = self._table.update().where(self._table.c.id.in_(ids))
        self.execute(rows.values(last_error=reason))

    def release(self) -> None:
        if not self._has_own_pool:
            return
        with self._lock:
            if self._engine.dialect.is_async:
                portal.run(_as_async(self._engine).dispose())
            else:
                self._engine.dispose()

    def execute(
        self, statement: sa.Executable, values: Mapping[str, Any] | None = None
    ) -> Executed:
        """Run *statement* in a transaction of its own."""

        def run(connection: sa.Connection) -> Executed:
            result = connection.execute(statement, values, execution_options=self._options)
            if result.returns_rows:
                return Executed(result.all(), 0)
            return Executed((), result.rowcount)

        async def run_async() -> Executed:
            async with _as_async(self._engine).begin() as connection:
                return await connection.run_sync(run)

        with self._lock:
            if self._engine.dialect.is_async:
                return portal.run(run_async())
            with self._engine.begin() as connection:
                return run(connection)


class Executed(NamedTuple):
    """What a statement has read, or how many rows it has changed."""

    rows: Sequence[Any]
    changed: int


def _as_async(engine: sa.Engine) -> AsyncEngine:
    # This module needs greenlet, which a program without async engines may lack.
    from sqlalchemy.ext.asyncio import AsyncEngine  # noqa: PLC0415

    return AsyncEngine(engine)


def _is_in_memory(url: sa.URL) -> bool:
    is_memory = not url.database or ":memory:" in url.database or url.query.get("mode") == "memory"
    return url.get_backend_name() == "sqlite" and is_memory

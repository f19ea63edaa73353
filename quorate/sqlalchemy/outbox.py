"""`Outbox`: stores a task in the application's transaction, and submits it after the commit.

The application's side is one INSERT. It never waits for the cluster.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import weakref
from collections.abc import AsyncIterator, Coroutine, Iterator
from datetime import timedelta
from typing import TYPE_CHECKING, Any, NamedTuple, Self, overload

import sqlalchemy as sa
from sqlalchemy.orm import Session, scoped_session

from quorate.client.blocking import BlockingClient
from quorate.client.client import Client
from quorate.client.outbox.relays import FLUSH_SECONDS, Relay, relay_of
from quorate.client.outbox.rows import TABLE, Row, new_row
from quorate.client.submissions import Submission
from quorate.protocol.wire.ids import normalized, unix_ms_of, wall_ms
from quorate.protocol.wire.timestamps import Duration, seconds_to_wait
from quorate.sqlalchemy.binds import connection_for
from quorate.sqlalchemy.connections import has_connector
from quorate.sqlalchemy.store import Executed, TableStore, table_in

if TYPE_CHECKING:
    from sqlalchemy.ext.asyncio import (
        AsyncConnection,
        AsyncEngine,
        AsyncSession,
        async_scoped_session,
    )

    from quorate.worker.resources import Resource

log = logging.getLogger("quorate.outbox")


class RefusedRow(NamedTuple):
    """A row whose task the cluster has refused."""

    id: str
    submission: str  # JSON text, which `Submission.from_json` reads.
    reason: str


class WaitingRow(NamedTuple):
    """A row that is still being tried."""

    id: str
    submission: str  # JSON text, which `Submission.from_json` reads.
    reason: str | None  # Why it had to wait, or None if no process has reported that yet.
    age: timedelta  # Since `add`.


class Outbox:
    """Tasks that exist if and only if a database transaction commits.

    The rows that a crashed process has left behind are submitted by each worker whose modules hold
    the `Outbox`, and by the next process that commits a row.
    `add` and `adeliver` are for async code. The other methods block, whatever the engine is.
    """

    def __init__(
        self,
        engine: sa.Engine | AsyncEngine,
        metadata: sa.MetaData,
        *,
        table_name: str = TABLE,
        client: Client | BlockingClient | None = None,
    ) -> None:
        """Add the outbox's table to *metadata*. This opens no connection and starts no thread.

        Without *client*, tasks go to the cluster of the process's default client.
        """
        sync_engine: object = getattr(engine, "sync_engine", engine)
        if not isinstance(sync_engine, sa.Engine):
            raise TypeError(f"an outbox needs an Engine or an AsyncEngine, not {engine!r}")
        self._engine = sync_engine
        self.table = table_in(metadata, table_name)
        if isinstance(client, BlockingClient):
            self._client = client._original
        else:
            self._client = client or Client()
        self._insert = self.table.insert()
        # Workers look in one schema, so a connection that translates schemas must not move a row.
        schemas = self._engine.get_execution_options().get("schema_translate_map")
        self._options = {"schema_translate_map": schemas}

    def __repr__(self) -> str:
        return f"<outbox {self.table.fullname} in {self._engine.url!r}>"

    @overload
    def add(
        self, session: Session | scoped_session[Any] | sa.Connection, submission: Submission[Any]
    ) -> str: ...

    @overload
    def add(
        self,
        session: AsyncSession | async_scoped_session[Any] | AsyncConnection,
        submission: Submission[Any],
    ) -> Coroutine[Any, Any, str]: ...

    def add(self, session: Any, submission: Submission[Any]) -> str | Coroutine[Any, Any, str]:
        """Store a task in the transaction of a session or connection, and return the task's id.

        With an async session or connection, await the call.

        Raises:
            TypeError: the data cannot be sent.
            ValueError: an option is invalid, or the data is too large.
        """
        if hasattr(session, "registry"):  # A scoped session.
            session = session()
        is_async = hasattr(session, "run_sync")
        if not is_async and not isinstance(session, Session | sa.Connection):
            raise TypeError(f"`add` needs a session or a connection, not {session!r}")
        task_id, row = new_row(submission, self._client)
        if is_async:
            adding: Coroutine[Any, Any, str] = session.run_sync(self._add, task_id, row)
            return adding
        return self._add(session, task_id, row)

    def deliver(self, task_id: str) -> None:
        """Submit a committed task now, unless that has happened. The cluster then knows its id.

        Any process may call this before it asks the cluster about a task that was just added.
        Dependencies that are still in the outbox are submitted first.

        Raises:
            QuorateError: the cluster does not take the task now.
        """
        self._relay(self._engine).deliver(task_id)

    async def adeliver(self, task_id: str) -> None:
        """`deliver`, without blocking the event loop."""
        self._store(self._engine).connections.note_loop()
        await asyncio.to_thread(self.deliver, task_id)

    def flush(self, timeout: Duration = FLUSH_SECONDS) -> bool:
        """Wait until the tasks that this process has committed are submitted or refused.

        Returns False if some still wait after *timeout* seconds.
        """
        seconds = seconds_to_wait("timeout", timeout)
        return self._relay(self._engine).flush(seconds, with_retries=True)

    def waiting(self, *, limit: int = 1_000) -> list[WaitingRow]:
        """Return the oldest rows that are neither refused nor deleted yet."""
        columns = self.table.c
        query = sa.select(columns.id, columns.submission, columns.last_error)
        query = query.where(columns.refusal.is_(None)).order_by(columns.id).limit(limit)
        rows = self._execute(query).rows
        return [WaitingRow(id_, text, reason, _age_of(id_)) for id_, text, reason in rows]

    def refused(self) -> list[RefusedRow]:
        """Return the rows that the cluster has refused, oldest first."""
        columns = self.table.c
        query = sa.select(columns.id, columns.submission, columns.refusal)
        result = self._execute(query.where(self._are_refused(())).order_by(columns.id))
        return [RefusedRow(*row) for row in result.rows]

    def retry(self, *ids: str) -> int:
        """Submit these refused rows again, or all of them. Returns their number."""
        rows = [row.id for row in self.refused() if not ids or row.id in ids]
        relay = self._relay(self._engine)
        for row_id in rows:
            update = self.table.update().where(self._are_refused((row_id,)))
            self._execute(update.values(refusal=None, last_error=None))
            relay.expect(row_id)
        return len(rows)

    def discard(self, first: str, /, *others: str) -> int:
        """Delete these rows, and return their number. A waiting row may have its task already."""
        with self._temporary_store() as store:
            return store.discard((first, *others))

    def __quorate_resource__(self) -> Resource[Self]:
        from quorate.worker.resources import Resource  # noqa: PLC0415 - Only workers need it.

        def sweeping() -> Iterator[Self]:
            with self._relay(self._engine).sweeping():
                yield self

        async def sweeping_on_loop() -> AsyncIterator[Self]:
            self._store(self._engine).connections.note_loop()
            # Entering and leaving `sweeping` may block, so each is one `next` on a thread. The
            # default of `next` is there because `StopIteration` cannot pass through a future.
            steps: Iterator[object] = sweeping()
            await asyncio.to_thread(next, steps, self)
            try:
                yield self
            finally:
                await asyncio.to_thread(next, steps, self)
                await asyncio.to_thread(self._store(self._engine).release)  # While the loop runs.

        function = sweeping_on_loop if has_connector(self._engine) else sweeping
        return Resource(function, name=repr(self), is_outbox=True)

    def _add(self, connection: Session | sa.Connection, task_id: str, row: Row) -> str:
        if isinstance(connection, Session):
            connection = connection_for(connection, self._insert, self._engine)
        self._store(connection.engine).connections.note_loop()
        values = {"id": row.id, "submission": row.submission, "trace": row.trace}
        connection.execute(self._insert, values, execution_options=self._options)
        # SQLAlchemy has no event for the moment after a connection's commit, so the relay polls.
        # A transaction that was garbage-collected counts as ended.
        transaction = weakref.ref(connection.get_transaction() or connection)
        self._relay(connection.engine).expect(
            row.id, lambda: getattr(transaction(), "is_active", False)
        )
        return task_id

    def _relay(self, engine: sa.Engine) -> Relay:
        """The relay for an engine. In tests, a session's engine often differs from the outbox's."""

        def create() -> Relay:
            store = TableStore(engine, self.table, self._options)
            if store.is_private:
                log.warning(
                    "the outbox's database is in memory: its rows are submitted only by `flush`,"
                    " and by the test fixture's methods"
                )
            return Relay(store, self._client, may_lack_worker=not store.is_private)

        # The copies that `execution_options` makes of an engine share its dialect.
        return relay_of((self, engine.dialect), create)

    def _store(self, engine: sa.Engine) -> TableStore:
        store = self._relay(engine).store
        assert isinstance(store, TableStore)
        return store

    @contextlib.contextmanager
    def _temporary_store(self) -> Iterator[TableStore]:
        """The store, whose connection is closed afterwards."""
        store = self._store(self._engine)
        try:
            yield store
        finally:
            store.release()

    def _execute(self, statement: sa.Executable) -> Executed:
        with self._temporary_store() as store:
            return store.execute(statement)

    def _are_refused(self, ids: tuple[str, ...]) -> sa.ColumnElement[bool]:
        """The condition for the refused rows with these *ids*. No ids means all refused rows."""
        is_refused = self.table.c.refusal.is_not(None)
        return is_refused & self.table.c.id.in_(ids) if ids else is_refused


def _age_of(row_id: str) -> timedelta:
    added_ms = unix_ms_of(row_id) if normalized(row_id) else None
    return timedelta(milliseconds=0 if added_ms is None else max(0, wall_ms() - added_ms))

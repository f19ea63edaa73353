"""The outbox of a backend with `"outbox": True`: stores tasks in the project's transactions.

It imports a model, so only a project that has the app `quorate.django` can import it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

from django.db import connections, router, transaction

from quorate.client.blocking import BlockingClient
from quorate.client.outbox.mysql import ISOLATION_LEVEL_QUERY
from quorate.client.outbox.relays import Relay, relay_of
from quorate.client.outbox.rows import Row, groups_to_write, new_row
from quorate.client.submissions import Submission
from quorate.django.commits import on_commit
from quorate.django.models import OutboxRow

if TYPE_CHECKING:
    from quorate.worker.resources import Resource


class Outbox:
    """The rows of one backend, in the database that the project's routers choose for writing."""

    def __init__(self, backend: str, client: BlockingClient) -> None:
        self._backend = backend
        self._client = client._original
        self._database = router.db_for_write(OutboxRow)

    def add(self, submission: Submission[Any]) -> str:
        """Store a task in the current transaction, and return its id.

        Raises:
            ValueError: an option is invalid or is `unique`, or the data is too large.
        """
        task_id, row = new_row(submission, self._client)
        OutboxRow.objects.using(self._database).create(backend=self._backend, **row._asdict())
        self.on_commit(lambda: self._announce(row.id))
        return task_id

    def on_commit(self, callback: Callable[[], object]) -> None:
        """Call *callback* after the commit in the outbox's database."""
        on_commit(callback, self._database)

    def find(self, task_id: str) -> OutboxRow | None:
        """Return the row of a task, if the current transaction can see one."""
        rows = OutboxRow.objects.using(self._database).filter(backend=self._backend, id=task_id)
        row: OutboxRow | None = rows.first()
        return row

    def __quorate_resource__(self) -> Resource[None]:
        from quorate.worker.resources import Resource  # noqa: PLC0415 - Only workers need it.

        def sweeping() -> Iterator[None]:
            with self._relay().sweeping():
                yield

        return Resource(sweeping, name=f"outbox of TASKS[{self._backend!r}]", is_outbox=True)

    def _announce(self, row_id: str) -> None:
        relay = self._relay()
        relay.expect(row_id)
        if relay.store.is_private:
            relay.flush()

    def _relay(self) -> Relay:
        return relay_of(
            (self._backend, self._database, self._client),
            lambda: Relay(_ModelStore(self._backend, self._database), self._client),
        )


class _ModelStore:
    """The `Store` of a relay. Each of its threads gets a connection of its own from Django."""

    def __init__(self, backend: str, database: str) -> None:
        connection = connections[database]
        # In Django's test database, a second connection would make the first fail at random.
        self.is_private = connection.vendor == "sqlite" and connection.is_in_memory_db()
        self._database = database
        self._is_mysql = connection.vendor == "mysql"
        self._waiting = OutboxRow.objects.using(database).filter(backend=backend, refusal=None)

    def waiting(self, *, after: str, limit: int) -> list[str]:
        rows = self._rows().filter(id__gt=after).order_by("id")
        return list(rows.values_list("id", flat=True)[:limit])

    def read(self, ids: Sequence[str]) -> list[Row]:
        return [Row(*row) for row in self._rows().filter(id__in=ids).values_list(*Row._fields)]

    def delete(self, ids: Sequence[str]) -> None:
        # `delete` would load the rows first, if the project listens to the deletion of any model.
        self._write(ids, lambda rows: rows._raw_delete(self._database))

    def refuse(self, row_id: str, reason: str) -> None:
        self._write([row_id], lambda rows: rows.update(refusal=reason))

    def explain(self, ids: Sequence[str], reason: str) -> None:
        self._write(ids, lambda rows: rows.update(last_error=reason))

    def release(self) -> None:
        connections[self._database].close()

    def _rows(self) -> Any:
        """The waiting rows. A new connection gets the relay's modes instead of the project's."""
        connection = connections[self._database]
        if connection.connection is None and not self.is_private:
            # Bypass the pool: a worker keeps this connection, so its tasks would have one fewer.
            options = {k: v for k, v in connection.settings_dict["OPTIONS"].items() if k != "pool"}
            connection.settings_dict = {**connection.settings_dict, "OPTIONS": options}
            connection.set_autocommit(True)
            if self._is_mysql:
                with connection.cursor() as cursor:
                    cursor.execute(ISOLATION_LEVEL_QUERY)
                    (level,) = cursor.fetchone()
                    cursor.execute(f"SET SESSION TRANSACTION ISOLATION LEVEL {level}")
        return self._waiting

    def _write(self, ids: Sequence[str], change: Callable[[Any], object]) -> None:
        rows = self._rows()
        with transaction.atomic(self._database):
            for group in groups_to_write(ids, is_mysql=self._is_mysql):
                change(rows.filter(id__in=group))

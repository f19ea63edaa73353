"""The outbox of a backend: stores tasks in the project's transactions.

It imports a model, so only a project that has the app `quorate.django` can import it.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial, reduce
from operator import or_
from typing import TYPE_CHECKING, Any, cast
from weakref import WeakKeyDictionary, ref

from django.db import Error, OperationalError, ProgrammingError, connections, router, transaction
from django.db.models import Q

from quorate.client.blocking import BlockingClient
from quorate.client.outbox.courier import batches
from quorate.client.outbox.mysql import ISOLATION_LEVEL_QUERY
from quorate.client.outbox.relays import Relay, relay_of
from quorate.client.outbox.rows import TABLE, Row, groups_to_write, new_row, text_of
from quorate.client.submissions import Submission, requested
from quorate.conversion.values import from_text
from quorate.django.commits import after_all_commits, is_in_test_case, on_commit
from quorate.django.holds import HELD, HOLD_MS, Hold
from quorate.django.models import OutboxRow
from quorate.django.open_transactions import has_failed
from quorate.django.phases import is_migrating
from quorate.protocol.wire.ids import uuid7, wall_ms
from quorate.runtime.django_tests import is_under_test

if TYPE_CHECKING:
    from quorate.worker.resources import Resource

# Follows the alias in the column `backend` of signals and messages. Stored rows have it.
_OF_SIGNALS = ":signals"

# For each connection and backend, the rows that the next commit submits in one request.
_uncommitted: WeakKeyDictionary[Any, dict[str, list[str]]] = WeakKeyDictionary()
# For each connection and backend, the held rows of which a transaction has just ended.
_ended: WeakKeyDictionary[Any, dict[str, list[str]]] = WeakKeyDictionary()

log = logging.getLogger("quorate.outbox")


class Outbox:
    """The rows of one backend, in the database that the project's routers choose for writing."""

    def __init__(self, backend: str, client: BlockingClient) -> None:
        self.database: str = router.db_for_write(OutboxRow)
        self._backend = backend
        self._client = client._original

    @property
    def has_database(self) -> bool:
        """False in a project without `DATABASES`."""
        engine: str = connections[self.database].settings_dict["ENGINE"]
        return engine != "django.db.backends.dummy"

    @property
    def has_table(self) -> bool:
        """False in a migration that runs before the outbox's own."""
        return not is_migrating() or TABLE in connections[self.database].introspection.table_names()

    def can_write_in(self, databases: Sequence[str]) -> bool:
        """Whether a row can be part of the transactions of *databases*."""
        return self.database in databases and self.has_table and not is_in_test_case()

    def add(self, submission: Submission[Any], databases: Sequence[str] = ()) -> str:
        """Store a task in the current transaction, and return its id.

        It is submitted after the commits in *databases*, which include that of the outbox.

        Raises:
            ValueError: an option is invalid.
            TooLarge: the data does not fit into a row.
        """
        task_id, row = new_row(submission, self._client)
        self._add(row, self._backend, databases)
        return task_id

    def add_signal(self, row: Row, databases: Sequence[str]) -> None:
        """Like `add`, for the row of a signal or a message."""
        self._add(row, self._backend + _OF_SIGNALS, databases)

    def _add(self, row: Row, backend: str, databases: Sequence[str]) -> None:
        is_held = len(databases) > 1
        with _naming_migrate():
            OutboxRow.objects.using(self.database).create(
                backend=backend, last_error=HELD if is_held else None, **row._asdict()
            )
        connection = connections[self.database]
        if not connection.run_on_commit:  # Earlier rows were committed or rolled back.
            self.end_request()
        ids = _uncommitted.setdefault(connection, {}).setdefault(self._backend, [])
        ids.append(row.id)

        def submit() -> None:
            self._submit(ids)

        self.on_commit(submit, databases)
        if is_held:
            ended = _ended.setdefault(connection, {}).setdefault(self._backend, [])
            on_end, settle = partial(ended.append, row.id), partial(self._settle, ended)
            hold = self._holds[row.id] = Hold(databases, self.database, on_end, settle)
            pending = ref(submit)  # If Django drops it, the relay settles the row by itself.
            self._relay().expect(row.id, lambda: pending() is not None or hold.is_open)

    def end_request(self) -> None:
        """Let the commit submit later rows only after the callbacks that it has by now."""
        _uncommitted.pop(connections[self.database], None)

    def has_rows_before(self, submission: Submission[Any]) -> bool:
        """Whether a row has the ordering key of *submission*, or is one of its dependencies."""
        options = requested(submission.options)
        conditions = [Q(id__in=options["depends_on"])] if options.get("depends_on") else []
        if "key" in options:
            conditions.append(Q(submission__contains=text_of("key", options["key"])))
        return bool(conditions) and self._newest_row(reduce(or_, conditions)) is not None

    def newest_row(self, key: str) -> str | None:
        """The id of the newest waiting row with this ordering key."""
        return self._newest_row(Q(submission__contains=text_of("key", key)))

    def _newest_row(self, condition: Q) -> str | None:
        # A test may forbid queries, and its table has no rows of other processes.
        if is_in_test_case() or (is_under_test() and not self._relay().has_delays):
            return None
        if not self.has_table:
            return None
        with _naming_migrate():
            rows = _rows_of(self._backend, self.database).filter(condition, refusal=None)
            return cast("str | None", rows.values_list("id", flat=True).last())

    def on_commit(self, callback: Callable[[], object], databases: Sequence[str] = ()) -> None:
        """Call *callback* after the commit in the outbox's database, and in all *databases*."""
        if len(databases) > 1:
            after_all_commits(callback, databases)
        elif is_in_test_case():  # Only the test's `captureOnCommitCallbacks` may call it.
            transaction.on_commit(callback, self.database)
        else:
            on_commit(callback, self.database)

    def find(self, task_id: str) -> OutboxRow | None:
        """Return the row of a task, if the current transaction can see one."""
        with _naming_migrate():
            tasks = OutboxRow.objects.using(self.database).filter(backend=self._backend)
            chosen = tasks.filter(submission__contains=text_of("id", task_id))
            rows: list[OutboxRow] = list(tasks.filter(id=task_id)) or list(chosen)
        return next((row for row in rows if from_text(row.submission)["id"] == task_id), None)

    def count_refused(self) -> int:
        """How many rows the cluster has refused."""
        return int(_rows_of(self._backend, self.database).exclude(refusal=None).count())

    def submissions(self) -> list[dict[str, Any]]:
        """Return the tasks of all rows, as they will be submitted."""
        tasks = []
        for row_id, text in _rows_of(self._backend, self.database).values_list("id", "submission"):
            if "call" not in (body := from_text(text)):
                tasks.append(body)
            elif task := body["request"].get("task"):  # A message may start it.
                tasks.append({**task, "id": row_id})
        return tasks

    def deliver(self, task_id: str) -> None:
        """Submit a task if its row is committed and still waits. The thread must not be Django's.

        Raises:
            QuorateError: the cluster does not take the task now.
        """
        relay = self._relay()
        if not relay.store.is_private:
            try:
                relay.deliver(task_id)
            finally:
                relay.store.release()

    def __quorate_resource__(self) -> Resource[None]:
        from quorate.worker.resources import Resource  # noqa: PLC0415 - Only workers need it.

        def sweeping() -> Iterator[None]:
            with self._relay().sweeping():
                yield

        return Resource(sweeping, name=f"outbox of TASKS[{self._backend!r}]", is_outbox=True)

    def _submit(self, ids: list[str]) -> None:
        """The first callback of a commit submits all its rows. The relay skips rolled-back ones."""
        if not ids:
            return
        holds = self._holds  # Without autocommit, a later row may wait for a later transaction.
        still_open = {id_ for id_ in ids if (hold := holds.get(id_)) and hold.is_open}
        committed = [id_ for id_ in ids if id_ not in still_open]
        ids[:] = still_open
        self._relay().submit_committed(committed)

    def _settle(self, ids: list[str]) -> None:
        """Free or delete held rows before the thread goes on, so that a crash changes nothing.

        What this thread's connection cannot write now is left to the relay.
        """
        store, connection = cast("_ModelStore", self._relay().store), connections[self.database]
        holds = {id_: hold for id_ in ids if (hold := store.holds.get(id_))}
        ids.clear()
        if not holds or connection.connection is None or has_failed(connection):
            return
        with suppress(Error):
            if connection.autocommit:
                store.settle({i: h for i, h in holds.items() if h.has_rolled_back or not h.is_open})
                return
            doomed = [i for i, h in holds.items() if h.has_rolled_back and h.is_row_uncommitted]
            for batch in batches(doomed):
                store.delete(batch)

    @property
    def _holds(self) -> dict[str, Hold]:
        return cast("_ModelStore", self._relay().store).holds

    def _relay(self) -> Relay:
        return relay_of(
            (self._backend, self.database, self._client),
            lambda: Relay(_ModelStore(self._backend, self.database), self._client),
        )


def _rows_of(backend: str, database: str) -> Any:
    return OutboxRow.objects.using(database).filter(backend__in=(backend, backend + _OF_SIGNALS))


def _held_after() -> str:
    """Only a row with a greater id can still be held."""
    return uuid7(wall_ms() - HOLD_MS, 0)


@contextmanager
def _naming_migrate() -> Iterator[None]:
    """Add the remedy to an error about the table. Databases have no common code for it."""
    try:
        yield
    except (OperationalError, ProgrammingError) as error:
        reason = str(error).partition("\n")[0]
        if TABLE not in reason:
            raise
        raise type(error)(f"{reason}. If the table is missing, run `manage.py migrate`") from error


class _ModelStore:
    """The `Store` of a relay. Each of its threads gets a connection of its own from Django."""

    stays_connected = False  # Every project has this outbox, also if it never uses it.

    def __init__(self, backend: str, database: str) -> None:
        connection = connections[database]
        # In Django's test database, a second connection would make the first fail at random.
        self.is_private = connection.vendor == "sqlite" and connection.is_in_memory_db()
        self.has_one_writer = connection.vendor == "sqlite"
        self.holds: dict[str, Hold] = {}  # Of this process's rows, until they are settled.
        self._database = database
        self._backends = backend, backend + _OF_SIGNALS
        self._is_mysql = connection.vendor == "mysql"
        self._waiting = _rows_of(backend, database).filter(refusal=None)

    def waiting(self, *, after: str, limit: int, containing: Sequence[str] = ()) -> list[str]:
        has_text = reduce(or_, (Q(submission__contains=text) for text in containing), Q())
        with _naming_migrate():
            self._settle_holds()
            free = self._rows().exclude(last_error=HELD, id__gt=_held_after())
            rows = free.filter(has_text, id__gt=after).order_by("id")
            return list(rows.values_list("id", flat=True)[:limit])

    def read(self, ids: Sequence[str]) -> list[Row]:
        with _naming_migrate():
            self._settle_holds()
            # Each commit waits for this query, and Django takes longer to build it than to run it.
            table = connections[self._database].ops.quote_name(TABLE)
            marks = ", ".join(["%s"] * len(ids))
            query = f"SELECT * FROM {table} WHERE id IN ({marks}) AND refusal IS NULL"  # noqa: S608
            rows = list(self._rows().raw(query, ids)) if ids else []
        held_after = _held_after()
        rows = [
            row
            for row in rows
            if row.backend in self._backends and (row.last_error != HELD or row.id <= held_after)
        ]
        for row in rows:
            if row.last_error == HELD:
                log.warning(
                    "the row %s of the outbox is submitted after %d minutes, although its process"
                    " has not reported whether the other databases have committed",
                    row.id,
                    HOLD_MS // 60_000,
                )
        return [Row(row.id, row.submission, row.trace) for row in rows]

    def delete(self, ids: Sequence[str]) -> None:
        # `delete` would load the rows first, if the project listens to the deletion of any model.
        self._write(ids, lambda rows: rows._raw_delete(self._database))

    def refuse(self, row_id: str, reason: str) -> None:
        self._write([row_id], lambda rows: rows.update(refusal=reason))

    def explain(self, ids: Sequence[str], reason: str) -> None:
        self._write(ids, lambda rows: rows.update(last_error=reason))

    def release(self) -> None:
        connections[self._database].close()

    def _settle_holds(self) -> None:
        """Free or delete the held rows whose transactions have ended."""
        # The newest come first, so that a commit in this moment frees no row before an older one.
        ended = {id_: hold for id_, hold in reversed(self.holds.copy().items()) if not hold.is_open}
        self.settle(ended)

    def settle(self, ended: dict[str, Hold]) -> None:
        """Free the rows whose other databases have committed, and delete the rest."""
        for batch in batches(sorted(ended)):
            if committed := [id_ for id_ in batch if ended[id_].has_committed]:
                self._write(committed, lambda rows: rows.update(last_error=None))
            if rolled_back := [id_ for id_ in batch if not ended[id_].has_committed]:
                self.delete(rolled_back)
            for id_ in batch:
                self.holds.pop(id_, None)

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

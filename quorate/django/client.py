"""The client of a backend, whose signals and messages belong to the current transactions.

Outside a transaction it sends at once, as any client does, but never before an older row.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import cached_property
from typing import TYPE_CHECKING, Any, TypeVar
from weakref import WeakValueDictionary

from django.db.transaction import TransactionManagementError

from quorate.client.blocking import BlockingClient, BlockingHandle
from quorate.client.client import message_request, one_message
from quorate.client.current_run import Waits, waits
from quorate.client.handles import Handle
from quorate.client.outbox.rows import message_key, message_row, signal_key, signal_row
from quorate.client.signals import Signal, signal_request
from quorate.client.submissions import Submission
from quorate.django.commits import after_all_commits

if TYPE_CHECKING:
    from quorate.client.outbox.rows import Row
    from quorate.django.backend import QuorateBackend
    from quorate.protocol import types

R = TypeVar("R")


class BackendClient(BlockingClient):
    """A `BlockingClient` that sends the signals and messages of a transaction after its commit."""

    _backend: QuorateBackend

    def __reduce__(self) -> tuple[Any, ...]:
        return getattr, (self._backend, "client")

    def signal(
        self,
        task_id: str,
        name: Signal[Any] | str,
        data: Any = None,
        *,
        id: str | None = None,  # noqa: A002 - The field's own name.
    ) -> types.Signalled:
        """Send a signal, as `Client.signal` does. In a transaction, `step` is empty."""
        if not (databases := self._backend.awaited_databases()):
            self._deliver_older(signal_key(task_id))
            return super().signal(task_id, name, data, id=id)
        request = signal_request(task_id, name, data, id)
        commit = self._after_commit(
            signal_row(request), lambda: self.call("signal", request), databases
        )
        _Signalled.note(task_id, commit)
        return {"step": ""}

    def send(
        self,
        task: Submission[R],
        name: Signal[Any] | str,
        data: Any = None,
        *,
        id: str | None = None,  # noqa: A002 - The field's own name.
    ) -> BlockingHandle[R]:
        """Send a message, as `Client.send` does. The handle works only after the commit."""
        outgoing, message = one_message(task, name, data, id)
        key = message_key(task)

        def send() -> Handle[R]:
            self._deliver_older(key)
            return self._portal.run(self._original._send_message(outgoing, message))

        with self._original._middleware(outgoing):
            if not (databases := self._backend.awaited_databases()):
                return self._wrap(send())
            row = message_row(key, message_request(outgoing, message), outgoing.headers)
        return _Recipient(self, self._after_commit(row, send, databases), send)

    def _after_commit(self, row: Row, send: Callable[[], object], databases: list[str]) -> _Commit:
        """Store *row*. If the transactions have no outbox, call *send* after them instead."""
        outbox = self._backend.outbox
        if outbox is not None and outbox.can_write_in(databases):
            outbox.add_signal(row, databases)
        else:
            if outbox is not None:
                outbox.end_request()
            after_all_commits(send, databases)
        after_all_commits(commit := _Commit(), databases)
        return commit

    def _deliver_older(self, key: str) -> None:
        """Deliver the rows with the ordering *key* that an outage or a crash has left."""
        if asyncio._get_running_loop() is not None:  # Django allows no query there.
            return
        if (outbox := self._backend.outbox) and (row_id := outbox.newest_row(key)):
            self._portal.run(asyncio.to_thread(outbox.deliver, row_id))


class _Commit:
    """A callback that notes the commit. After a rollback, Django drops it."""

    has_happened = False

    def __call__(self) -> None:
        self.has_happened = True


class _Signalled:
    """Refuses a wait for a task that the waiting code has signalled in an open transaction."""

    def __init__(self, outer: Waits) -> None:
        self._outer = outer
        self._commits: WeakValueDictionary[str, _Commit] = WeakValueDictionary()

    @staticmethod
    def note(task_id: str, commit: _Commit) -> None:
        current = waits.get()
        if not isinstance(current, _Signalled):
            waits.set(current := _Signalled(current))
        # The first signal counts, because the rollback of a savepoint may undo only later ones.
        if not current._is_open(task_id):
            current._commits[task_id.lower()] = commit

    def __call__(self, task_id: str) -> AbstractContextManager[None]:
        if self._is_open(task_id):
            raise TransactionManagementError(
                f"task {task_id} gets your signal only after the commit: wait for it after the"
                " transaction"
            )
        return self._outer(task_id)

    def _is_open(self, task_id: str) -> bool:
        commit = self._commits.get(task_id.lower())
        return commit is not None and not commit.has_happened


class _Recipient(BlockingHandle[R]):
    """The handle for a message of a transaction. The cluster chooses the task after the commit."""

    def __init__(
        self, client: BlockingClient, commit: _Commit, send: Callable[[], Handle[R]]
    ) -> None:
        self._client = client
        self._commit = commit
        self._send = send

    def __repr__(self) -> str:
        return "<handle of the task that gets a message>"

    @cached_property
    def _original(self) -> Handle[R]:  # type: ignore[override]
        if not self._commit.has_happened:
            raise TransactionManagementError(
                "a message has a task only after its commit: use the handle after the transaction,"
                " or in `transaction.on_commit`"
            )
        return self._send()  # The cluster answers a repetition with the task of the first one.

    @property
    def is_duplicate(self) -> bool:
        raise TransactionManagementError(
            "it is unknown whether a message of a transaction has started its task: to learn that,"
            " send it in `transaction.on_commit`"
        )

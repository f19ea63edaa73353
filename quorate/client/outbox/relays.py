"""Relays: background threads that submit the rows of an outbox when they have been committed.

A relay submits only what it reads from the database with a connection of its own. So it need not
know how a transaction has ended, and never submits a task that was rolled back.
"""

from __future__ import annotations

import atexit
import contextlib
import logging
import threading
from collections.abc import Callable, Hashable, Iterator, Sequence
from typing import TYPE_CHECKING

from quorate.base.errors import QuorateError
from quorate.client.outbox.courier import IDS_MAX, Courier, Held, batches
from quorate.client.outbox.rows import Store, text_of
from quorate.protocol.wire.ids import uuid7, wall_ms
from quorate.runtime import forks

if TYPE_CHECKING:
    from quorate.client.client import Client

POLL_SECONDS = 0.005  # How often a relay checks whether open transactions have ended.
ROUND_SECONDS = 0.025  # The pause after a submission. The commits within it are submitted together.
# A round has fixed costs in the database and in the cluster, so a busy process makes fewer rounds.
BUSY_ROWS = 8
BUSY_ROUND_SECONDS = 0.1
DELETION_SECONDS = 0.5  # About how long a busy process waits before it deletes delivered rows.
LINGER_SECONDS = 0.02  # If no row is added for this long, the delivered rows are deleted at once.
IDLE_SECONDS = 2.0  # If no row is added for this long, the thread ends and frees its connection.
SWEEP_SECONDS = 1.0  # The pause between two sweeps of the table.
EMPTY_SECONDS = 2.0  # A further pause after a sweep that has found no row.
OVERDUE_MS = 2_000  # A row of this age is no longer left to the process that has added it.
COMMIT_SECONDS = 1.0  # How long a commit waits for the submission of its rows.
FLUSH_SECONDS = 30.0
STOP_SECONDS = 2.0  # How long a process that ends waits for a step. Workers deliver the rest.

log = logging.getLogger("quorate.outbox")


class Relay:
    """Delivers the rows of one store.

    One thread submits the rows that this process has just committed, in *rounds*. Another *sweeps*
    the table: in a worker always, and elsewhere for as long as rows have to be tried again. If it
    *may_lack_worker*, its rounds also take the overdue rows of other processes.
    """

    def __init__(self, store: Store, client: Client, *, may_lack_worker: bool = False) -> None:
        self.store = store
        self._may_lack_worker = may_lack_worker
        self._looked_ms = 0  # When a round has last looked for overdue rows.
        self._courier = Courier(store, client)
        self._changed = threading.Condition()  # Guards `_expected` and the fields after it.
        self._stopped = threading.Event()
        self._sweeps = _Sweeps(store, self._courier, self._stopped)
        # For each row that this process has added: whether its transaction is still open.
        self._expected: dict[str, Callable[[], bool]] = {}
        self._rounds_begun = self._rounds_ended = 0  # Counters, for `flush`.
        self._is_awaited = False  # Whether a commit waits for the next round.
        self._is_down = False  # Whether the cluster has lately taken no tasks, or not in time.
        self._workers = 0  # How many workers want sweeps.
        self._has_leftovers = False  # Whether a sweep of all rows, even the newest, is due.
        self._problem: str | None = None  # The last kind of failure, until a sweep succeeds.
        self._follower: threading.Thread | None = None  # The thread that makes rounds.
        self._sweeper: threading.Thread | None = None

    @property
    def has_delays(self) -> bool:
        """Whether this process knows of rows that have to be tried again."""
        return self._problem is not None

    def expect(self, row_id: str, is_open: Callable[[], bool] = lambda: False) -> None:
        """Deliver a row, if it exists, as soon as its transaction is no longer open.

        *is_open* is called on another thread. This method neither blocks nor fails.
        """
        with self._changed:
            if not self._expected:
                self._changed.notify_all()
            self._expected[row_id] = is_open
            self._follower = self._follower or self._start(self._follow)

    def submit_committed(self, ids: Sequence[str]) -> None:
        """Deliver the rows of a transaction that has ended, so that what follows finds the tasks.

        It waits only briefly, and not at all while the cluster is known to be down. It never fails.
        """
        with self._changed:  # One round must get all of them.
            for row_id in ids:
                self.expect(row_id)
            if self._follower is not None and not self._is_down:
                self._is_awaited, last_round = True, self._rounds_begun + 1
                self._changed.notify_all()
                if not self._changed.wait_for(
                    lambda: self._rounds_ended >= last_round, COMMIT_SECONDS
                ):
                    self._is_down = True
        if self.store.is_private:
            self.flush()

    def deliver(self, task_id: str) -> None:
        """Submit a task now, on the calling thread, if its row is committed and still waits.

        Raises:
            QuorateError: the cluster does not take the task now.
        """
        try:
            for row_id in self._rows_of(task_id):
                if (delay := self._courier.deliver_with_dependencies(row_id)) is not None:
                    raise delay
        finally:
            if self._courier.has_delivered:
                self.expect(task_id)  # So that the rows are deleted.
            with self._changed:  # When that thread ends, it frees the store's connection.
                self._follower = self._follower or self._start(self._follow)

    def _rows_of(self, task_id: str) -> Sequence[str]:
        """The ids of the task's rows. They differ from a task's id that the application chose."""
        if self.store.read([task_id]):
            return [task_id]
        return self.store.waiting(after="", limit=IDS_MAX, containing=[text_of("id", task_id)])

    def flush(self, timeout: float = FLUSH_SECONDS, *, with_retries: bool = False) -> bool:
        """Wait until the rows of ended transactions have been tried once, or *with_retries*.

        Returns whether all are submitted or refused. It does not wait for their deletion, which an
        open transaction of the caller might block.
        """
        if self.store.is_private or not forks.allows_threads():  # Do the threads' work here.
            if self._has_leftovers:
                self._sweep_once()
            self._round()
            self._attempt(self._courier.delete_delivered)
            return self._problem is None

        def is_over() -> bool:
            was_tried = self._rounds_ended >= last_round or self._follower is None
            return was_tried and not (with_retries and self._problem)

        with self._changed:
            # A round in progress may have missed the rows that are still expected.
            last_round = self._rounds_begun + (1 if self._expected else 0)
            return self._changed.wait_for(is_over, timeout) and self._problem is None

    @contextlib.contextmanager
    def sweeping(self) -> Iterator[None]:
        """Deliver the rows that other processes have left behind, until the `with` block ends."""
        with self._changed:
            self._workers += 1
            self._start_sweeps()
            sweeper = self._sweeper
        try:
            if sweeper is not None:  # An ORM's first connection must not race with a handler's.
                self._sweeps.has_connected.wait(STOP_SECONDS)
            yield
        finally:
            with self._changed:
                self._workers -= 1
            self.flush(STOP_SECONDS)

    def stop(self) -> None:
        """Deliver what this process has committed, if that is quick, and end the threads."""
        self.flush(STOP_SECONDS)
        with self._changed:
            self._stopped.set()
            self._changed.notify_all()
            threads = (self._follower, self._sweeper)
        # If the cluster is down, the threads are waiting for it, and have nothing to finish.
        if self._problem is None:
            for thread in filter(None, threads):
                thread.join(STOP_SECONDS)

    def _start(self, work: Callable[[], None]) -> threading.Thread | None:
        """Run *work* on a new thread. Returns None if no thread may or can be started."""
        if self.store.is_private or self._stopped.is_set() or not forks.allows_threads():
            return None

        def run() -> None:
            try:
                work()
            finally:
                with contextlib.suppress(Exception):  # The connection may be broken.
                    self.store.release()

        thread = threading.Thread(target=run, name="quorate-relay", daemon=True)
        try:
            thread.start()
        except RuntimeError as error:  # The row is safe, so the caller must not fail.
            log.warning("the outbox leaves its rows to the workers: %s", error)
            return None
        return thread

    # The rows of this process.

    def _follow(self) -> None:
        """Make rounds while rows come. Delete the delivered ones periodically, and in a lull."""
        while self._wait_for_rows(IDLE_SECONDS, or_end=True):
            paused = 0.0
            while paused < DELETION_SECONDS:
                pause = _pause_after(self._round())
                with self._changed:
                    self._changed.wait_for(self._is_round_due, pause)
                paused += max(pause, ROUND_SECONDS)
                if not self._wait_for_rows(LINGER_SECONDS):
                    break
            self._attempt(self._courier.delete_delivered)

    def _is_round_due(self) -> bool:
        return self._is_awaited or self._stopped.is_set()

    def _wait_for_rows(self, seconds: float, *, or_end: bool = False) -> bool:
        """Wait up to *seconds* for an expected row, and return whether there is one.

        If not, *or_end* also clears `_follower`, and the calling thread must end. That happens
        under the same lock, so that `expect` never leaves a row to a thread that is ending.
        """
        with self._changed:
            self._changed.wait_for(lambda: self._expected or self._stopped.is_set(), seconds)
            has_rows = bool(self._expected) and not self._stopped.is_set()
            if or_end and not has_rows:
                self._follower = None
                self._changed.notify_all()
            return has_rows

    def _round(self) -> int:
        """Deliver the rows of the transactions that have ended. Returns their number."""
        with self._changed:
            self._rounds_begun += 1
            is_awaited, self._is_awaited = self._is_awaited, False
            ended = [row_id for row_id, is_open in self._expected.items() if not is_open()]
            for row_id in ended:
                del self._expected[row_id]
        if ended:
            self._submit(lambda: self._courier.deliver(ended))
            if is_awaited and self.store.has_one_writer:
                self._attempt(self._courier.delete_delivered)
            if self._may_lack_worker and self._sweeper is None:
                self._deliver_overdue()
        with self._changed:
            self._rounds_ended += 1
            self._changed.notify_all()
        return len(ended)

    # The rows of all processes.

    def _deliver_overdue(self) -> None:
        """Deliver the rows that a crashed process has left behind.

        This is part of a round, so it is over when `flush` returns and the program may fork. A
        failure starts no sweeps, which would keep an idle process connected for the rows of others.
        """
        now_ms = wall_ms()
        if 0 <= now_ms - self._looked_ms < OVERDUE_MS:
            return
        first_recent = uuid7(now_ms - OVERDUE_MS, 0)
        try:
            ids = self.store.waiting(after="", limit=IDS_MAX)
            self._courier.deliver([id_ for id_ in ids if id_ < first_recent], held={})
            self._courier.store_delays()
        except Exception as error:  # noqa: BLE001 - Each database driver has its own errors.
            log.info("the outbox leaves overdue rows for later: %s", _reason_of(error))
        self._looked_ms = wall_ms()  # From the end, so that a backlog does not fill each round.

    def _start_sweeps(self) -> None:
        """Ask for a sweep of all rows. The caller must hold `_changed`."""
        self._has_leftovers = True
        self._changed.notify_all()
        self._sweeper = self._sweeper or self._start(self._sweep)

    def _sweep(self) -> None:
        while True:
            with self._changed:
                if self._stopped.is_set() or not (self._workers or self._has_leftovers):
                    self._sweeper = None
                    return
            self._sweep_once()
            if rests := self._sweeps.has_found_none and not self.store.stays_connected:
                self._attempt(self.store.release)
            self._stopped.wait(SWEEP_SECONDS)
            if rests:
                with self._changed:
                    self._changed.wait_for(self._is_sweep_due, EMPTY_SECONDS)

    def _is_sweep_due(self) -> bool:
        return self._has_leftovers or self._stopped.is_set()

    def _sweep_once(self) -> None:
        with self._changed:
            takes_all, self._has_leftovers = self._has_leftovers, False
        self._submit(lambda: self._sweeps.run(takes_all=takes_all))
        self._attempt(self._courier.store_delays)
        with self._changed:  # A failed attempt above has set `_has_leftovers` again.
            if self._problem is not None and not self._has_leftovers and not self._stopped.is_set():
                self._problem = None
                self._changed.notify_all()
                log.info("the outbox has submitted the rows that had to wait")

    def _submit(self, step: Callable[[], Exception | None]) -> None:
        """Like `_attempt`, and notes whether the cluster takes tasks."""

        def noting() -> Exception | None:
            try:
                delay = step()
            except QuorateError:
                self._is_down = True
                raise
            self._is_down = False
            return delay

        self._attempt(noting)

    def _attempt(self, step: Callable[[], Exception | None]) -> None:
        """Run *step*. If it raises or returns an exception, sweeps try again."""
        try:
            error = step()
        except Exception as raised:  # noqa: BLE001 - Each database driver has its own errors.
            error = raised
            if not isinstance(error, QuorateError):
                with contextlib.suppress(Exception):  # The connection may be broken.
                    self.store.release()
        if error is None or self._stopped.is_set():
            return
        problem = f"{type(error).__name__} {getattr(error, 'code', '')}"
        with self._changed:
            is_new, self._problem = problem != self._problem, problem
            self._start_sweeps()
        if is_new:
            log.warning("the outbox keeps its rows and tries again: %s", _reason_of(error))


def _reason_of(error: Exception) -> str:
    return str(error).partition("\n")[0] or type(error).__name__


def _pause_after(rows: int) -> float:
    """The seconds to wait after a round with this many rows."""
    if not rows:
        return POLL_SECONDS
    return BUSY_ROUND_SECONDS if rows >= BUSY_ROWS else ROUND_SECONDS


class _Sweeps:
    """Looks for rows that nobody has delivered."""

    def __init__(self, store: Store, courier: Courier, stopped: threading.Event) -> None:
        self.has_connected = threading.Event()  # Set after the first query, even if it failed.
        self._newest = ""  # The greatest id of the last sweep. Ids grow with time.
        self._store = store
        self._courier = courier
        self._stopped = stopped

    @property
    def has_found_none(self) -> bool:
        """Whether the last sweep saw no waiting row."""
        return not self._newest

    def run(self, *, takes_all: bool) -> Exception | None:
        """Go through the table once. Returns why some rows have to wait longer, if they do.

        Unless it *takes_all*, it leaves new rows to the processes that have just added them.
        """
        delay, after = None, ""
        newest = self._newest
        held: Held = {}
        while True:
            try:
                ids = self._store.waiting(after=after, limit=IDS_MAX)
            finally:
                self.has_connected.set()
            after = self._newest = max(ids, default=after)
            for batch in batches([id_ for id_ in ids if takes_all or id_ <= newest]):
                if not self._stopped.is_set():
                    delay = self._courier.deliver(batch, held) or delay
                    self._courier.delete_delivered()
            if len(ids) < IDS_MAX or self._stopped.is_set():
                self._courier.delete_delivered()
                return delay


_relays: dict[Hashable, Relay] = {}
# The relays of the parent process. They are kept, because freeing them might close its connections.
_inherited: list[tuple[Hashable, Relay]] = []


def relay_of(key: Hashable, create: Callable[[], Relay]) -> Relay:
    """Return this process's relay for *key*. The first call creates it."""
    forks.notice()
    if (relay := _relays.get(key)) is None:
        relay = _relays.setdefault(key, create())
        for of_key, parent in _inherited:
            if of_key == key and parent._follower is None:  # It was not allowed a thread.
                for row_id in parent._expected:
                    relay.expect(row_id)
    return relay


def flush_relays() -> None:
    """Wait until the rows that this process has committed have been tried."""
    forks.notice()
    for relay in list(_relays.values()):
        relay.flush()


@atexit.register
def stop_relays() -> None:
    """Stop all relays. An outbox that is used again gets a new one."""
    forks.notice()
    for key in list(_relays):
        _relays.pop(key).stop()


@forks.in_child
def _forget_in_fork() -> None:
    _inherited.extend(_relays.items())
    _relays.clear()

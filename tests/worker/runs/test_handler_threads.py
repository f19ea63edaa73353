"""A plain handler may get a thread that was used before, but never finds anything on it."""

import asyncio
import decimal
import gc
import os
import random
import sys
import threading
import weakref
from contextlib import suppress
from functools import partial

import pytest
from django.db.utils import ConnectionHandler
from sqlalchemy import create_engine, text
from sqlalchemy.orm import scoped_session, sessionmaker

from quorate import BlockingClient, Context, RequestRefused, TaskCancelled, task
from quorate.cluster.settings import ReplicaSettings
from quorate.worker.runs.handler_threads import SPARE_THREADS
from tests.waiting import until

WAIT = 30
local = threading.local()
connections = ConnectionHandler({"default": {"ENGINE": "django.db.backends.sqlite3"}})
by_thread = weakref.WeakKeyDictionary()


class Traces:
    """The threads on which the handlers have run, in order."""

    def __init__(self, **options):
        self.threads = []

        @task("first", max_attempts=1, **options)
        def first(fails: bool = False):
            self.threads.append(threading.current_thread())
            assert not fails

        @task("second")
        def second():
            self.threads.append(threading.current_thread())

        self.first, self.second = first, second

    def pattern(self):
        """For each run, the number of the first run on its thread."""
        return [self.threads.index(each) for each in self.threads]


def test_runs_share_a_thread_only_within_one_type_and_tenant(quorate_cluster):
    traces = Traces()
    quorate_cluster.serve(traces.first, traces.second)
    of_ann, of_bob = (traces.first.using(tenant=name) for name in ("ann", "bob"))

    for handler in (traces.first, traces.second, of_ann, of_bob) * 2:
        handler.submit().result(timeout=WAIT)

    assert traces.pattern() == [0, 1, 2, 3] * 2


def test_the_thread_of_a_run_that_raised_ends(quorate_cluster):
    traces = Traces()
    quorate_cluster.serve(traces.first)

    for fails in (False, True, False):
        traces.first.submit(fails).ended(timeout=WAIT)

    assert traces.pattern() == [0, 0, 2]
    until(lambda: not traces.threads[0].is_alive())


def test_a_kept_thread_survives_an_exception(quorate_cluster):
    traces = Traces(keep_thread=True)
    quorate_cluster.serve(traces.first)

    ends = [traces.first.submit(fails).ended(timeout=WAIT) for fails in (False, True, False)]

    assert [each["status"] for each in ends] == ["completed", "failed", "completed"]
    assert traces.pattern() == [0, 0, 0]


def test_the_thread_of_a_run_that_was_stopped_ends(quorate_cluster):
    threads = []

    @task("patient")
    def patient(context: Context):
        threads.append(threading.current_thread())
        context.cancelled.wait(WAIT)

    quorate_cluster.serve(patient)
    handle = patient.submit()
    until(lambda: threads)

    handle.cancel()

    with pytest.raises(TaskCancelled):
        handle.result(timeout=WAIT)
    until(lambda: not threads[0].is_alive())


def has_loop():
    try:
        asyncio.get_event_loop().close()
    except RuntimeError:
        return False
    return True


STATES = {
    "threading.local": (lambda: setattr(local, "user", "ann"), lambda: hasattr(local, "user")),
    "a connection of Django": (
        lambda: connections["default"],
        lambda: bool(connections.all(initialized_only=True)),
    ),
    "an attribute of the thread": (
        lambda: setattr(threading.current_thread(), "user", "ann"),
        lambda: hasattr(threading.current_thread(), "user"),
    ),
    "a profiler": (lambda: sys.setprofile(lambda *_: None), lambda: sys.getprofile() is not None),
    "a weak key": (
        lambda: by_thread.setdefault(threading.current_thread(), "ann"),
        lambda: threading.current_thread() in by_thread,
    ),
    "decimal's context": (
        lambda: setattr(decimal.getcontext(), "prec", 3),
        lambda: decimal.getcontext().prec == 3,
    ),
    "an event loop": (
        lambda: (asyncio.set_event_loop(loop := asyncio.SelectorEventLoop()), loop.close()),
        has_loop,
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize(("leave", "is_there"), STATES.values(), ids=STATES)
def test_a_run_finds_nothing_that_an_earlier_one_left(quorate_cluster, leave, is_there):
    @task("stateful")
    def stateful(leaves: bool) -> bool:
        if leaves:
            leave()
        return is_there()

    decimal.getcontext()  # As in a program that has computed something while it was imported.
    quorate_cluster.serve(stateful)

    found = [stateful.submit(leaves).result(timeout=WAIT) for leaves in (True, False)]

    assert found == [True, False]


def test_what_a_run_left_in_a_scoped_session_is_never_committed(quorate_cluster, tmp_path):
    engine = create_engine(f"sqlite:///{tmp_path}/bank", connect_args={"timeout": WAIT})
    with engine.begin() as connection:
        connection.execute(text("CREATE TABLE payments (cents)"))
    session = scoped_session(sessionmaker(engine))

    @task("pay")
    def pay(cents: int, commits: bool):
        session.execute(text("INSERT INTO payments VALUES (:cents)"), {"cents": cents})
        if commits:
            session.commit()

    quorate_cluster.serve(pay)

    pay.submit(1, False).result(timeout=WAIT)
    until(lambda: (gc.collect(), not engine.pool.checkedout())[1])
    pay.submit(2, True).result(timeout=WAIT)

    with engine.connect() as connection:
        assert connection.scalars(text("SELECT cents FROM payments")).all() == [2]
    engine.dispose()


def test_a_handler_can_ask_for_a_new_thread_each_time(quorate_cluster):
    threads = []
    choosy = task("choosy", new_thread=True)(lambda _: threads.append(threading.current_thread()))
    quorate_cluster.serve(choosy)

    for _ in range(2):
        choosy.submit().result(timeout=WAIT)

    assert len(set(threads)) == 2


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere, threads share their priority")
@pytest.mark.slow
def test_a_thread_inherits_nothing_from_that_of_another_type(quorate_cluster):
    @task("modest")
    def modest():
        os.setpriority(os.PRIO_PROCESS, 0, 19)

    @task("fresh", new_thread=True)
    def fresh() -> int:
        return os.getpriority(os.PRIO_PROCESS, 0)

    with BlockingClient(quorate_cluster.url) as client:
        handles = client.submit_many([modest.submission(), fresh.submission()] * 200)
        quorate_cluster.serve(modest, fresh)

        found = {handle.result(timeout=WAIT) for handle in handles[1::2]}

    assert found == {os.getpriority(os.PRIO_PROCESS, 0)}


def test_only_a_handler_on_a_thread_can_ask_for_a_new_one():
    async def on_loop(): ...

    with pytest.raises(TypeError, match="'a' does not run on a thread: new_thread=True needs"):
        task("a", new_thread=True)(on_loop)


@pytest.mark.slow
def test_many_tenants_leave_few_idle_threads(quorate_cluster):
    traces = Traces()
    quorate_cluster.serve(traces.first, slots=1)
    tenants = [traces.first.using(tenant=str(number)) for number in range(SPARE_THREADS + 9)]

    for handle in [each.submit() for each in tenants]:
        handle.result(timeout=WAIT)

    until(lambda: sum(each.is_alive() for each in traces.threads) == 2 + SPARE_THREADS)


@pytest.mark.slow
def test_each_of_many_types_keeps_a_thread(quorate_cluster):
    threads = []
    handlers = [
        task(f"type{number}")(lambda: threads.append(threading.current_thread()))
        for number in range(SPARE_THREADS + 9)
    ]
    quorate_cluster.serve(*handlers, slots=1)

    for handler in handlers * 2:
        handler.submit().result(timeout=WAIT)

    assert len(set(threads)) == len(handlers)


@pytest.fixture
def eager_switches():
    before = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    yield
    sys.setswitchinterval(before)


@pytest.fixture
def long_leases(monkeypatch):
    """If this process stalls for a heartbeat interval, the leases under way are given out again."""
    settings = partial(ReplicaSettings, lease_seconds=300)
    monkeypatch.setattr("quorate.testing.cluster.ReplicaSettings", settings)


@pytest.mark.long
@pytest.mark.usefixtures("eager_switches", "long_leases")
def test_threads_that_start_the_next_task_keep_all_promises(quorate_cluster):
    """Runs that end on their thread are mixed with all that need the loop, cancels and a drain."""
    started, running, crowds = [], set(), set()

    def run(context, number):
        started.append(number)
        running.add(number)
        crowds.add(len(running))
        if number % 7 == 0:
            context.progress(number)
        if number % 11 == 0:
            context.emit(number)
        running.remove(number)
        assert number % 13
        return str(number) * (1_000 if number % 17 == 0 else 1)

    async def run_async(context, number):
        return run(context, number)

    plain, on_loop = task("plain", max_attempts=1)(run), task("on_loop", max_attempts=1)(run_async)
    kinds = [plain] * 6 + [plain.using(tenant="ann"), on_loop]
    chosen = random.Random(1).choices(kinds, k=3_000)
    with BlockingClient(quorate_cluster.url) as client:
        submissions = [kind.submission(number) for number, kind in enumerate(chosen)]
        handles = [
            handle
            for first in range(0, 3_000, 1_000)
            for handle in client.submit_many(submissions[first : first + 1_000])
        ]
        quorate_cluster.serve(plain, on_loop, slots=3)
        for number in range(50, 1_000, 50):
            until(lambda: len(started) > number - 30)  # noqa: B023 - It is called at once.
            with suppress(RequestRefused):
                handles[number].cancel()
        (worker,) = client.workers()
        client.drain(worker["id"])
        until(lambda: not client.workers())
        quorate_cluster.serve(plain, on_loop, slots=3)
        ended = [handle.ended(timeout=WAIT) for handle in handles]

    assert (len(started), max(crowds) <= 3) == (len(set(started)), True)
    for number, each in enumerate(ended):
        if each["status"] == "cancelled":
            assert number in range(50, 1_000, 50)
        elif number % 13:
            assert each["result"] == str(number) * (1_000 if number % 17 == 0 else 1)
            assert each["progress"] == (None if number % 7 else number)
        else:
            assert each["status"] == "failed"


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
@pytest.mark.parametrize(
    ("end", "status"), [(int, 0), (sys.exit, 0), (lambda: sys.exit(3), 3), (lambda: 1 / 0, 1)]
)
def test_a_process_that_a_handler_forked_ends_with_the_handler(quorate_cluster, end, status):
    @task("forking", max_attempts=1)
    def forking() -> int:
        if child := os.fork():
            return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        return end()

    quorate_cluster.serve(forking)

    assert forking.submit().result(timeout=WAIT) == status

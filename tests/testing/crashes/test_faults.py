"""What a fault does to a run, and where it can happen."""

import asyncio
import contextlib
import functools
import gc
import inspect
import os
import sqlite3
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from quorate import (
    BlockingClient,
    Client,
    Context,
    StepFailed,
    TaskFailed,
    WriteConflict,
    batch_task,
    task,
)
from quorate.protocol.wire.timestamps import as_datetime
from quorate.testing import MemoryCluster
from quorate.testing.crashes import runs
from quorate.testing.crashes.points import Point, Report
from quorate.testing.crashes.sources import Sources
from quorate.testing.crashes.trial import Scope, Trial

pytestmark = pytest.mark.slow

HERE = Path(__file__)
SCOPE = Scope(Sources(HERE, HERE.parent), cancels=True, lost_answers=True)
WITH_CLEANUP = SCOPE._replace(skip_cleanup=False)


@pytest.fixture(autouse=True)
def _short_searches():
    """These tests share one search of the process. A trial thaws all objects at its end."""
    SCOPE.sources.find_all_functions()
    gc.freeze()
    yield
    gc.freeze()


def trial_of(point, scope=SCOPE):
    scope.sources.find_all_functions()
    scope.sources.find_new_functions()  # Those that the test has defined.
    return Trial(scope, point)


def marked(function):
    """The place of the line that ends in `# Dies.`."""
    lines, first = inspect.getsourcelines(getattr(function, "function", function))
    (offset,) = (at for at, line in enumerate(lines) if line.endswith("# Dies.\n"))
    return f"{HERE.name}:{first + offset}"


@contextlib.contextmanager
def faulty(place, handler, *others, scope=SCOPE):
    """Run one task of *handler* with the fault at *place*, and yield its handle."""
    point = None if place is None else Point.named(place)
    with trial_of(point, scope) as trial, MemoryCluster() as cluster:
        cluster.serve(handler, *others)
        handle = handler.submit()
        cluster.run_until_idle()
        assert point is None or trial.fault is not None, trial.visits
        yield handle


def places_of(handler, *others, scope=SCOPE):
    with faulty(None, handler, *others, scope=scope):
        return Trial.current.visits


def test_the_next_run_comes_a_lease_later_in_the_same_attempt():
    seen = []

    @task("work")
    def work(context: Context):
        seen.append((context.attempt, context.deliveries))
        return "done"  # Dies.

    with faulty(marked(work), work) as handle:
        ended = handle.task()

    assert (seen, ended["result"]) == ([(1, 1), (1, 2)], "done")
    assert 15 <= (as_datetime(ended["started_at"]) - as_datetime(ended["created_at"])).seconds < 60


def test_a_task_with_one_attempt_fails_instead_of_running_again():
    @task("work", max_attempts=1)
    def work():
        return "done"  # Dies.

    with pytest.raises(TaskFailed, match="cut off after its start"), faulty(marked(work), work):
        pass


@pytest.mark.parametrize(
    "effect",
    [
        lambda _context: BlockingClient().bucket("b").put("late", 1),
        lambda _context: BlockingClient().submit("late"),
        lambda context: context.checkpoint("late"),
        lambda context: context.emit("late"),
        lambda context: context.sleep("late", 0).result(),
    ],
)
@pytest.mark.parametrize("has_steps", [False, True])
def test_nothing_reaches_the_cluster_after_a_crash(effect, has_steps):
    @task("work")
    def work(context: Context):
        if has_steps:
            context.step("first", int).result()
        try:
            return context.last_checkpoint  # Dies.
        finally:
            if context.deliveries == 1:
                effect(context)

    with faulty(marked(work), work, scope=WITH_CLEANUP) as handle, BlockingClient() as client:
        assert (handle.result(), list(handle.output())) == (None, [])
        assert [each["name"] for each in handle.steps()] == ["first#1"] * has_steps
        assert (client.buckets(), list(client.tasks(type="late"))) == ([], [])


@pytest.mark.parametrize("in_step", [False, True])
def test_an_async_transaction_rolls_back_whole(in_step):
    log = []

    @contextlib.asynccontextmanager
    async def transaction():
        try:
            yield
        except BaseException:
            await asyncio.to_thread(log.append, "rollback")
            log.append("closed")
            raise
        log.append("commit")

    async def write():
        async with transaction():  # Dies.
            log.append("write")

    @task("work")
    async def work(context: Context):
        await context.step("first", int)
        await (context.step("write", lambda: write()) if in_step else write())  # noqa: PLW0108

    with faulty(f"{marked(write)}:end", work, scope=WITH_CLEANUP):
        assert log == ["write", "rollback", "closed", "write", "commit"]


@pytest.mark.parametrize("scope", [SCOPE, WITH_CLEANUP], ids=["kill", "cleanup"])
def test_a_crash_at_a_finally_block_frees_a_lock_in_memory(scope):
    lock, done = threading.Lock(), []

    @task("work")
    def work():
        done.append(lock.acquire(blocking=False))
        try:
            return "done"
        finally:
            lock.release()  # Dies.

    with faulty(marked(work), work, scope=scope):
        assert (done, lock.locked()) == ([True, True], False)


@pytest.mark.parametrize("kind", [threading.Lock, threading.RLock, threading.BoundedSemaphore])
@pytest.mark.parametrize("in_step", [False, True])
def test_a_lock_in_memory_is_free_after_a_crash(kind, in_step):
    lock = kind()

    def write():
        assert lock.acquire(blocking=False)
        with contextlib.ExitStack() as stack:
            stack.callback(lock.release)
            return "done"  # Dies.

    @task("work")
    def work(context: Context):
        return context.step("write", write).result() if in_step else write()

    with faulty(marked(write), work) as handle:
        assert (handle.result(), lock.acquire(blocking=False)) == ("done", True)


def test_a_semaphore_of_asyncio_is_released_once():
    semaphore, found = asyncio.Semaphore(), []

    @task("work")
    async def work():
        await semaphore.acquire()
        try:
            found.append(semaphore.locked())  # Dies.
        finally:
            semaphore.release()

    with faulty(marked(work), work):
        assert (found, semaphore.locked()) == ([True], False)


@pytest.mark.parametrize("in_step", [False, True])
def test_a_connection_that_outlives_its_run_is_rolled_back(in_step):
    database = sqlite3.connect(":memory:", check_same_thread=False)
    database.execute("CREATE TABLE rows (number)")

    def write():
        database.cursor().execute("INSERT INTO rows VALUES (1)")
        database.commit()  # Dies.

    @task("work")
    def work(context: Context):
        return context.step("write", write).result() if in_step else write()

    with contextlib.closing(database), faulty(marked(write), work):
        assert database.execute("SELECT * FROM rows").fetchall() == [(1,)]


def test_a_crash_comes_between_two_awaits():
    sent = []

    async def send(name):
        sent.append(name)

    @task("work")
    async def work():
        return await send("first"), await send("second")  # Dies.

    with faulty(f"{marked(work)}:call1", work):
        assert sent == ["first", "first", "second"]


@pytest.mark.parametrize("in_step", [False, True])
def test_the_objects_of_a_dead_run_are_freed_before_the_next_run(in_step):
    sessions, found = weakref.WeakSet(), []

    def write():
        found.append(len(sessions))
        sessions.add(session := Fake())
        session.cycle = session
        return session.send()  # Dies.

    @task("work")
    def work(context: Context):
        return context.step("write", write).result() if in_step else write()

    with faulty(marked(write), work):
        assert found == [0, 0]


def test_the_collection_after_a_crash_skips_the_objects_of_earlier_tests():
    """A long collection would make `advance` go on without the run."""
    earlier = Fake()

    def is_collected():
        return any(each is earlier for each in gc.get_objects())

    @task("work")
    def work():
        return is_collected()  # Dies.

    with faulty(marked(work), work) as handle:
        assert handle.result() is False
    assert is_collected()


@pytest.mark.parametrize(
    ("number", "expected"), [(1, [1, 1, 2]), (2, [1, 2, 2])], ids=["next checkpoint", "end"]
)
def test_the_work_after_a_checkpoint_may_run_without_it(number, expected):
    sent = []

    @task("work")
    def work(context: Context):
        for item in range((context.last_checkpoint or 0) + 1, 3):
            context.checkpoint(item)
            sent.append(item)

    with faulty(f"checkpoint:work@{number}", work):
        assert sent == expected


def test_a_handler_that_swallows_the_crash_does_not_go_on():
    done = []

    @task("work")
    def work():
        with contextlib.suppress(BaseException):
            done.append("first")  # Dies.
        done.append("second")

    with faulty(marked(work), work):
        assert done == ["first", "second"]


def test_a_handler_ends_if_the_asyncio_task_that_it_waits_for_has_died(monkeypatch):
    monkeypatch.setattr(runs, "UNWIND_SECONDS", 0.01)

    @task("work")
    async def work():
        async def produce():
            await queue.put(await Client().buckets())  # Dies.

        queue = asyncio.Queue()
        producing = asyncio.create_task(produce())
        producing.add_done_callback(lambda ended: ended.exception())
        return await queue.get()

    with faulty(marked(work), work) as handle:
        assert (handle.result(), handle.task()["deliveries"]) == ([], 2)


def test_all_items_of_a_batch_run_again():
    calls = []

    @batch_task("double", size=2, wait=60)
    def double(numbers: list[int]) -> list[int]:
        calls.append(numbers)
        return [2 * each for each in numbers]  # Dies.

    with trial_of(Point(marked(double))), MemoryCluster() as cluster:
        handles = [double.submit(each) for each in (1, 2)]
        cluster.serve(double)
        cluster.run_until_idle()

        assert ([each.result() for each in handles], calls) == ([2, 4], [[1, 2], [1, 2]])


@task(process=True)
def in_process():
    return os.getpid()  # Dies.


def test_a_handler_for_a_process_runs_on_a_thread():
    with faulty(marked(in_process), in_process) as handle:
        assert handle.result() == os.getpid()


def test_a_run_that_polls_for_a_dead_lock_gets_it_but_not_a_live_one():
    @task("work")
    def work():
        locks = BlockingClient().bucket("locks")
        while True:
            with suppress(WriteConflict):
                locks.put("other", "me", if_version=0, ttl=60)
            with suppress(WriteConflict):
                locks.put("own", "me", if_version=0, ttl=60)
                break
        return locks.get("other").value  # Dies.

    with trial_of(Point(marked(work))), MemoryCluster() as cluster, BlockingClient() as client:
        client.bucket("locks").put("other", "somebody", ttl=60)
        cluster.serve(work)

        assert work.submit().result() == "somebody"


@pytest.mark.parametrize(("timeout", "expected"), [(5, "skipped"), (900, "done"), (None, "done")])
def test_a_wait_for_a_dead_lock_times_out_if_the_lock_would_outlast_it(timeout, expected):
    @task("work")
    def work():
        with (
            contextlib.suppress(TimeoutError),
            BlockingClient().lock("a", ttl=600, timeout=timeout),
        ):
            return "done"  # Dies.
        return "skipped"

    with faulty(marked(work), work) as handle:
        assert handle.result() == expected


@pytest.mark.parametrize("bucket", ["locks", "shop.locks"])
def test_a_crash_takes_no_lock_from_a_holder_that_lives(bucket):
    @task("work")
    def work():
        return "done"  # Dies.

    with trial_of(Point(marked(work))), MemoryCluster() as cluster, BlockingClient() as client:
        cluster.serve(work)
        with client.lock("other", ttl=14, bucket=bucket):  # Its end raises if the key has expired.
            assert work.submit().result() == "done"
            assert client.bucket(bucket).get("other")


def test_a_run_that_reads_its_own_key_again_and_again_keeps_it(monkeypatch):
    monkeypatch.setattr(runs, "POLLING_SECONDS", 600)

    @task("work")
    def work(context: Context):
        keys = BlockingClient().bucket("keys")
        with suppress(WriteConflict):
            keys.put("key", context.deliveries, if_version=0, ttl=86_400)
        return [keys.get("key").value for _ in range(5)]  # Dies.

    with faulty(marked(work), work) as handle:
        assert handle.result() == [1] * 5


def test_a_job_of_a_thread_pool_has_points():
    done = []

    def job():
        done.append("claimed")
        done.append("charged")  # Dies.

    @task("work")
    def work():
        with ThreadPoolExecutor(1) as pool:
            pool.submit(job).result()

    with faulty(marked(job), work):
        assert done == ["claimed", "claimed", "charged"]


def saga(effects):
    @task("charge", max_attempts=2)
    def charge():
        effects.append("charge")

    @task("refund")
    def refund():
        effects.append("refund")

    @task("order")
    async def order(context: Context):
        try:
            await context.step("pay", charge)
            await context.signal("approved", timeout=0.001)
        except (StepFailed, TimeoutError, asyncio.CancelledError):
            await context.step("undo", refund)
            raise

    return order, charge, refund


@pytest.mark.parametrize(
    ("place", "status", "expected"),
    [
        ("cancel:pay", "cancelled", ["refund"]),
        ("cancel:charge:end", "cancelled", ["charge", "refund"]),
        ("cancel:signal:approved", "cancelled", ["charge", "refund"]),
        ("lost:charge", "failed", ["charge", "charge", "refund"]),
    ],
)
def test_a_saga_of_children_compensates(place, status, expected):
    effects = []

    with faulty(place, *saga(effects)) as handle:
        assert (handle.task()["status"], effects) == (status, expected)


def test_a_compensation_loses_no_answer():
    with faulty("lost:charge", *saga([])):
        assert [each for each in Trial.current.visits if "lost:" in each] == ["lost:charge"]


def test_shielded_steps_and_children_lose_their_answers():
    _order, charge, _refund = saga([])

    @task("work", max_attempts=1)
    async def work(context: Context):
        try:
            with context.shielded():
                await context.step("ship", int)
                await context.step("pay", charge)
        finally:
            await context.step("unlock", int)

    with faulty("lost:charge", work, charge):
        lost = [each for each in Trial.current.visits if "lost:" in each]
        assert lost == ["lost:ship", "lost:charge"]


def test_a_lost_answer_hides_no_mistake_of_the_handler():
    @task("work", max_attempts=1)
    def work(context: Context):
        try:
            context.step("charge", int).result()
        except StepFailed:
            context.step("refund", int, {}["receipt"]).result()

    with pytest.raises(KeyError), faulty("lost:charge", work):
        pass


def test_replayed_lines_are_no_points():
    @task("work")
    async def work(context: Context):
        await context.step("one", int)  # Dies.
        await context.step("two", in_process)

    assert places_of(work, in_process)[marked(work)] == 1


HELPERS = """
import functools

class Orders:
    @staticmethod
    def static():
        return 1
    @property
    def value(self):
        return 2

def decorated(function):
    return lambda: function()

@decorated
def hidden():
    return 3

@functools.cache
def cached():
    return 4
"""


def test_named_modules_have_points_in_all_their_functions(tmp_path, monkeypatch):
    (tmp_path / "crashing_orders.py").write_text(HELPERS)
    monkeypatch.syspath_prepend(tmp_path)
    orders = __import__("crashing_orders")
    own_code = orders.Orders.static.__code__

    @task("work")
    def work():
        return orders.Orders.static() + orders.Orders().value + orders.hidden() + orders.cached()

    sources = Sources(HERE, HERE.parent, ["crashing_orders"])
    places = places_of(work, scope=SCOPE._replace(sources=sources))

    assert [place for place in places if HERE.name not in place] == [
        *(f"crashing_orders.py:{n}" for n in (7, 10, 17, 21)),
        "task:work",
    ]
    assert orders.Orders.static.__code__ is own_code


class Fake:
    def send(self):
        return "sent"


def test_a_class_in_the_test_file_is_a_fake_without_points():
    def logged(function):
        return functools.wraps(function)(lambda: function())  # noqa: PLW0108 - A decorator.

    @task("work")
    @logged
    def work():
        return Fake().send()  # Dies.

    assert list(places_of(work)) == [marked(work), f"{marked(work)}:call1", "task:work"]


def test_the_choice_of_points_does_not_depend_on_their_order():
    visits = {"a.py:1": 9, "a.py:2": 1, "step:b": 2}

    reports = [Report.planned(each, 4) for each in (visits, dict(reversed(visits.items())))]

    assert [*map(str, reports[0].points)] == ["a.py:1", "a.py:2", "step:b", "step:b@2"]
    assert {*reports[0].points} == {*reports[1].points}
    assert [*map(str, reports[0].left_out)] == ["a.py:1@2", "a.py:1@9"]


def test_the_files_take_turns_and_each_is_covered_evenly():
    visits = {f"{file}.py:{line}": 1 for file in ("a", "b") for line in range(1, 9)}
    visits |= {"z.py:1": 1, "b.py:8:committed": 1, "task:work": 500}

    report = Report.planned(visits, 7)

    lines = "a.py:2,3,4,6,7,8, b.py:2,3,4,6,7,8"
    assert report.summary().split("\n  ") == [
        "7 crashes in a.py, b.py, z.py",
        f"14 left out by points_max=7: {lines}; later visits to task:work",
    ]


def test_the_summary_names_the_loops_of_which_it_has_tried_three_rounds():
    summary = Report.planned({"a.py:1": 3, "a.py:2": 4, "a.py:10": 500}, 100).summary()

    assert summary.endswith("not tried between the second and the last visit: a.py:2,10")

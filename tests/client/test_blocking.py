"""The blocking client has the same methods, and needs no event loop in the caller."""

from __future__ import annotations

import asyncio
import gc
import inspect
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from typing import Any

import pytest

from quorate import (
    BlockingClient,
    BlockingHandle,
    Client,
    Context,
    Handle,
    TaskCancelled,
    TaskUnknown,
    task,
)
from quorate.protocol.wire.ids import new_id


@task("add")
def add(_context: Context, left: int, right: int) -> int:
    return left + right


@pytest.fixture(scope="module")
def client(small_cluster: list[str]) -> Iterator[BlockingClient]:
    """A blocking client of one node with the built-in types."""
    with BlockingClient(small_cluster) as client:
        yield client


@pytest.mark.slow
def test_an_async_client_may_be_used_by_one_loop_after_the_other(small_cluster: list[str]) -> None:
    client = Client(small_cluster)

    nodes = [asyncio.run(client.cluster())["node_id"] for _ in range(2)]
    asyncio.run(client.close())

    assert nodes == ["node1", "node1"]


def public(owner: type) -> dict[str, Callable[..., Any]]:
    return {
        name: getattr(owner, name)
        for name in dir(owner)
        if not name.startswith("_") and callable(getattr(owner, name))
    }


@pytest.mark.parametrize(("original", "twin"), [(Client, BlockingClient), (Handle, BlockingHandle)])
def test_the_twin_has_every_method_with_its_parameters(original: type, twin: type) -> None:
    expected, found = public(original), public(twin)

    assert found.keys() == expected.keys()
    for name, method in found.items():
        theirs = dict(inspect.signature(expected[name]).parameters)
        if "iterables" in theirs:  # Blocking code cannot read an asynchronous one.
            theirs["iterables"] = theirs["iterables"].replace(annotation="Iterable[Any]")
        assert list(inspect.signature(method).parameters.items()) == list(theirs.items()), name
        assert method.__doc__, name


def test_a_task_goes_from_submission_to_result(client: BlockingClient) -> None:
    handle = client.submit("calculate", 21)

    assert handle.result(timeout=30)["result"] == 42
    assert handle.status() == "completed"
    assert client.handle(handle.id).task()["data"] == 21


def test_a_handler_s_arguments_are_its_task_s_data(client: BlockingClient) -> None:
    handle = client.submit(add.using(delay=3600), 1, right=2)

    assert handle.task()["data"] == {"left": 1, "right": 2}
    assert not handle.is_duplicate
    handle.cancel()
    with pytest.raises(TaskCancelled):
        handle.result()


def test_an_error_is_the_async_client_s(client: BlockingClient) -> None:
    with pytest.raises(TaskUnknown):
        client.task(new_id())


def test_a_list_is_iterated_over(client: BlockingClient) -> None:
    made = [client.submit("noop", number, queue="listed").id for number in range(3)]

    assert [task["id"] for task in client.tasks(queue="listed")] == made[::-1]
    assert next(client.tasks(queue="listed"))["id"] == made[-1]


def test_many_threads_share_one_client(client: BlockingClient) -> None:
    with ThreadPoolExecutor(16) as threads:
        handles = list(threads.map(lambda number: client.submit("echo", number), range(64)))
        results = list(threads.map(lambda handle: handle.result(timeout=30), handles))

    assert results == list(range(64))


def test_a_trace_is_the_calling_thread_s(small_cluster: list[str]) -> None:
    trace = ContextVar[str]("trace")
    trace.set("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
    with BlockingClient(small_cluster, traceparent=trace.get) as client:
        assert client.submit("noop").task()["traceparent"] == trace.get()


def test_a_closed_client_says_so(small_cluster: list[str]) -> None:
    client = BlockingClient(small_cluster)
    client.close()
    client.close()

    with pytest.raises(RuntimeError, match="the client is closed"):
        client.health()


def test_an_iteration_may_outlive_its_client(small_cluster: list[str]) -> None:
    with BlockingClient(small_cluster) as client:
        client.submit("noop")
        tasks = client.tasks()
        next(tasks)

    with pytest.raises(RuntimeError, match="the client is closed"):
        next(tasks)


@pytest.mark.slow
def test_a_handle_keeps_its_client_open(small_cluster: list[str]) -> None:
    handle = BlockingClient(small_cluster).submit("echo", 1)
    gc.collect()

    assert handle.result(timeout=30) == 1


@pytest.mark.slow
def test_a_forgotten_client_leaves_no_thread(small_cluster: list[str]) -> None:
    before = threading.active_count()
    client = BlockingClient(small_cluster)
    client.health()
    assert threading.active_count() > before

    del client
    gc.collect()

    assert threading.active_count() == before


# Python 3.12 warns about every fork of a process with threads. These tests are about such forks.
@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
def test_a_forked_process_may_use_the_client_too(client: BlockingClient) -> None:
    handle = client.submit("noop")
    with client._portal._lock:  # As if another thread were about to submit.
        status = status_in_fork(handle.ended)

    assert status == 0
    assert handle.status() == "completed"


@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
def test_a_forked_process_may_close_the_client_of_its_parent(small_cluster: list[str]) -> None:
    with BlockingClient(small_cluster) as client:
        client.health()

        assert status_in_fork(client.close) == 0
        assert client.health()["status"] == "healthy"


def status_in_fork(work: Callable[[], object]) -> int:
    """Run *work* in a forked process: 0 if it returned, 1 if it raised, otherwise a signal."""
    child = os.fork()
    if child == 0:  # pragma: no cover - Runs only in the forked child.
        signal.alarm(20)  # Kill the child if it hangs.
        try:
            work()
            os._exit(0)
        finally:
            os._exit(1)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


WITH_GEVENT = """
from gevent import monkey
monkey.patch_all()
import sys
import gevent
from quorate import BlockingClient

first = BlockingClient(sys.argv[1])
second = BlockingClient(sys.argv[1].replace("127.0.0.1", "localhost"))
for _ in range(12):  # Without gevent, the client would now use the caller's thread.
    first.submit("echo", "one of many")
late = first.submit("echo", "of the first", delay=0.5)
waiting = gevent.spawn(late.result)
meanwhile = second.submit("echo", "of the second").result()
assert not waiting.ready(), "a waiting greenlet held up the others"
print(meanwhile, waiting.get())
second.close()  # The other one is closed at the exit.
"""


@pytest.mark.slow
def test_programs_with_gevent_may_have_several_clients(small_cluster: list[str]) -> None:
    done = subprocess.run(
        [sys.executable, "-P", "-c", WITH_GEVENT, small_cluster[0]],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    assert (done.stdout, done.stderr) == ("of the second of the first\n", "")


NO_THREADS_AT_EXIT = """
import atexit, sys, threading
from quorate import BlockingClient

def refuse(*_):  # As Python 3.12.1 does.
    raise RuntimeError("can't create new thread at interpreter shutdown")

client = BlockingClient(sys.argv[1].replace("127.0.0.1", "localhost"))  # A thread resolves it.
print(client.submit("echo", "done").result())
atexit.register(setattr, threading.Thread, "start", refuse)
"""


@pytest.mark.slow
def test_an_unclosed_client_needs_no_new_thread_at_the_exit(small_cluster):
    command = [sys.executable, "-P", "-c", NO_THREADS_AT_EXIT, small_cluster[0]]

    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    assert (done.stdout, done.stderr) == ("done\n", "")


CONTENDED = """
from gevent import monkey
monkey.patch_all()
import asyncio, sys
import gevent
from quorate.client.portal import Portal

async def make_hub():  # As each socket does that is made on the portal's thread.
    gevent.get_hub()

portal = Portal("contended")
portal.run(make_hub())
sys.setswitchinterval(1e-6)
print(sum(portal.run(asyncio.sleep(0, 1)) for _ in range(30_000)))
"""


@pytest.mark.long
def test_no_call_of_a_program_with_gevent_misses_its_result():
    assert (
        subprocess.check_output([sys.executable, "-P", "-c", CONTENDED], timeout=120) == b"30000\n"
    )


def test_an_iterator_keeps_a_temporary_client_open(quorate_cluster):
    letters = BlockingClient(quorate_cluster.url).dead_letters()

    assert list(letters) == []

"""An ended run keeps no variable of its handler alive, unless somebody still has its exception."""

import asyncio
import gc
import logging
import mmap
import platform
import threading
import weakref

import pytest

from quorate import middleware, task
from quorate.base.system.own_memory import MemoryGrowth
from quorate.worker.runs import failed_runs, garbage
from quorate.worker.runs.run_logs import LOGGER_HANDLE, log_thread
from tests.waiting import until
from tests.worker.test_executor import Begun

alive = weakref.WeakSet()


class Held:
    def __init__(self, size_bytes=1):
        self.pages = mmap.mmap(-1, size_bytes)
        for offset in range(0, size_bytes, mmap.PAGESIZE):
            self.pages[offset] = 1
        alive.add(self)


@task("raises")
def raises():
    _held = Held()
    raise ValueError


@task("raises_async")
async def raises_async():
    raises()


@task("chains")
def chains():
    try:
        raises()
    except ValueError as error:
        raise ExceptionGroup("all", [error]) from error


@task("waits")
def waits(context, begun):
    _held = Held()
    begun.set()
    context.cancelled.wait()
    context.raise_if_cancelled()


@task("waits_async")
async def waits_async(begun):
    _held = Held()
    begun.set()
    await asyncio.Event().wait()


@task("keeps_its_error")
def keeps_its_error(size_bytes):
    _held, error = Held(size_bytes), ValueError()
    raise error


@task("retries")
def retries():
    def forward():
        _held = Held()
        raise RuntimeError("out of memory")

    for _ in range(2):
        try:
            forward()
        except RuntimeError as error:
            last = error
    raise last


@middleware
def passes(_context):
    yield


def innermost_variables(error):
    frames = error.__traceback__
    while frames.tb_next:
        frames = frames.tb_next
    return set(frames.tb_frame.f_locals)


@pytest.fixture(autouse=True)
def logger(monkeypatch):
    """The logger of failures, without pytest's handlers, which keep each exception."""
    alive.clear()
    logger = logging.Logger(failed_runs.log.name)  # noqa: LOG001 - pytest finds all registered ones.
    logger.addHandler(logging.NullHandler())
    monkeypatch.setattr(failed_runs, "log", logger)
    return logger


@pytest.fixture
def _without_collections():
    gc.disable()
    yield
    gc.enable()


@pytest.fixture
def _just_collected(monkeypatch):
    """Forget the size of this process in earlier tests, and shorten the delay."""
    monkeypatch.setattr(garbage, "TIME_SHARE_MAX", 1)
    monkeypatch.setattr(garbage, "DELAY_SECONDS_MIN", 0.05)
    garbage.GARBAGE.__init__()
    yield
    monkeypatch.undo()
    garbage.GARBAGE.__init__()


@pytest.mark.usefixtures("_without_collections")
@pytest.mark.parametrize(
    "handler", [raises, raises_async, chains, retries], ids=lambda each: each.name
)
async def test_a_failure_frees_the_variables_without_a_collection(handler):
    assert (await Begun(handler, None, middleware=[passes]).outcome()).started

    assert not alive


@pytest.mark.usefixtures("_without_collections")
@pytest.mark.parametrize("handler", [waits, waits_async], ids=lambda each: each.name)
async def test_a_stop_frees_the_variables_without_a_collection(handler):
    begun = Begun(handler, has_begun := threading.Event())
    begun.run.start()
    await asyncio.to_thread(has_begun.wait)

    begun.run.stop()
    await begun.ended()

    assert not alive


@pytest.mark.slow
@pytest.mark.usefixtures("_just_collected")
async def test_a_large_cycle_is_freed_before_the_next_run_can_start():
    begun = Begun(keeps_its_error, 2 * garbage.GROWTH_BYTES_MAX)
    begun.ear.on_outcome = lambda *_: begun.ear.outcome.set_result(len(alive))

    assert await begun.outcome() == 0


@pytest.mark.slow
@pytest.mark.usefixtures("_just_collected")
@pytest.mark.parametrize("size_bytes", [1, 2 * garbage.GROWTH_BYTES_MAX])
async def test_a_late_log_handler_sees_the_variables_before_they_are_freed(logger, size_bytes):
    seen, has_ended = [], threading.Event()

    class Late(logging.Handler):
        def emit(self, record):
            has_ended.wait()
            seen.extend(innermost_variables(record.exc_info[1]))

    logger.addHandler(Late())

    with LOGGER_HANDLE, log_thread():
        await Begun(keeps_its_error, size_bytes).outcome()
        has_ended.set()
        await asyncio.to_thread(until, lambda: not alive)

    assert "_held" in seen


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="it needs malloc_trim")
def test_a_collection_returns_small_blocks_to_the_system():
    collector, blocks = garbage.Garbage(), []
    while not collector.has_grown():
        blocks += [b"x" * size for size in [2_000] * 1_000]
    _scattered, growth = blocks[999::1_000], MemoryGrowth()
    blocks.append(blocks)
    del blocks

    collector.collect_if_grown()

    assert growth.in_bytes() < -garbage.GROWTH_BYTES_MAX / 2


def test_a_test_gets_the_exception_with_its_variables(quorate_cluster):
    quorate_cluster.serve(raises)
    raises.using(max_attempts=1).submit()

    with pytest.raises(ValueError) as raised:  # noqa: PT011 - It has no message.
        quorate_cluster.run_until_idle()

    assert "_held" in innermost_variables(raised.value)


async def test_a_coroutine_that_has_passed_the_exception_on_goes_on():
    failed, may_end = asyncio.get_running_loop().create_future(), asyncio.Event()

    async def read_socket():
        try:
            raise ConnectionError  # noqa: TRY301 - Its traceback must have this frame.
        except ConnectionError as error:
            failed.set_exception(error)
        await may_end.wait()
        return "still reading"

    @task("awaits")
    async def awaits():
        await failed

    reader = asyncio.create_task(read_socket())
    assert (await Begun(awaits, None).outcome()).error.startswith("ConnectionError")
    may_end.set()

    assert await reader == "still reading"

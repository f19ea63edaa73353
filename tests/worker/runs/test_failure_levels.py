"""Only a failure that no attempt follows is logged as an error."""

import asyncio
import logging

import pytest

from quorate import Context, GiveUp, batch_task, task
from tests.worker.process_handlers import order, order_in_a_process

WARNING, ERROR = ("WARNING", False), ("ERROR", True)  # With whether there is a traceback.
AT_ONCE = {"initial": 0.001, "jitter": 0}


@task("order.thread")
def on_thread(article: str) -> None:
    order(article)


@task("order.hopeless")
async def hopeless(article: str) -> None:
    raise GiveUp(article)


@task("order.step", max_attempts=1)
async def in_step(context: Context, has_sibling: bool) -> None:
    async def reserve() -> None:
        if context.is_last_attempt:
            has_failed.set()
        order("shoes")

    async def wait() -> None:
        await has_failed.wait()

    has_failed = asyncio.Event()
    step = context.step("reserve", reserve).using(max_attempts=3)
    siblings = [context.step("wait", wait)] if has_sibling else []
    await asyncio.gather(step, *siblings, return_exceptions=True)


@batch_task("order.batch", size=1)
def in_batch(articles: list[str]) -> list[Exception]:
    return [ValueError(each) for each in articles]


@pytest.fixture
def levels(quorate_cluster, caplog):
    def levels(handler, value="shoes", **options):
        quorate_cluster.serve(handler)
        handler.using(backoff=AT_ONCE, **options).submit(value).ended(timeout=100)
        failures = (each for each in caplog.records if " failed" in each.getMessage())
        return [(each.levelname, bool(each.exc_info)) for each in failures]

    return levels


@pytest.mark.parametrize(
    "handler", [on_thread, pytest.param(order_in_a_process, marks=pytest.mark.slow)]
)
def test_only_the_last_attempt_is_an_error(levels, handler, caplog):
    assert levels(handler, max_attempts=3) == [WARNING, WARNING, ERROR]
    assert "failed in attempt 2 of 3: OutOfStock: no shoes left" in caplog.text


def test_giving_up_is_an_error_at_once(levels):
    assert levels(hopeless, max_attempts=3) == [ERROR]


def test_the_level_debug_shows_each_traceback(levels, caplog):
    caplog.set_level(logging.DEBUG, "quorate.worker")

    assert levels(on_thread, max_attempts=2) == [("WARNING", True), ERROR]


@pytest.mark.parametrize("has_sibling", [False, True])
def test_a_step_goes_by_its_own_attempts(levels, has_sibling, caplog):
    assert levels(in_step, has_sibling) == [WARNING, WARNING, ERROR]
    assert caplog.text.count("'reserve#1' failed, and has attempts left: OutOfStock: no") == 2


def test_an_item_of_a_batch_goes_by_its_own_attempts(levels):
    assert levels(in_batch, max_attempts=2) == [WARNING, ("ERROR", False)]

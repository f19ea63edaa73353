"""A step that pauses fails the test with its own exception, and with the ways to handle it."""

import asyncio

import pytest

from quorate import StepFailed, TaskCancelled, task

pytestmark = pytest.mark.slow


class Outage(Exception):
    pass


class Carrier:
    def __init__(self):
        self.calls, self.is_down = 0, True

    def ship(self):
        self.calls += 1
        if self.is_down:
            raise Outage(f"call {self.calls}")
        return "shipped"


@pytest.fixture
def carrier():
    return Carrier()


@pytest.fixture(params=["function", "child"])
def order(request, quorate_cluster, carrier):
    @task("ship")
    def ship():
        return carrier.ship()

    @task("order")
    async def order(context):
        try:
            return await context.step("ship", ship if request.param == "child" else carrier.ship)
        except StepFailed:
            return "refunded"

    quorate_cluster.serve(order, ship)
    return order


def test_a_pause_raises_the_last_exception_once_and_names_both_ways(quorate_cluster, order):
    order.submit()

    with pytest.raises(Outage, match="call 18") as raised:
        quorate_cluster.run_until_idle()
    quorate_cluster.run_until_idle()

    assert "raise `GiveUp` in the step, or state `max_attempts`" in raised.value.__notes__[-1]


def test_a_test_can_look_at_the_pause_and_resume_it(quorate_cluster, order, carrier):
    handle = order.submit()
    quorate_cluster.run_until_idle(raise_failures=False)
    assert handle.task()["paused"]["step"] == "ship#1"

    carrier.is_down = False
    handle.resume()

    assert handle.result() == "shipped"


def test_a_wait_for_the_result_skips_the_later_retries_and_raises(quorate_cluster, order):
    handle = order.submit()
    quorate_cluster.advance(60)  # The first four attempts would take real time.

    with pytest.raises(Outage, match="call 18"):
        handle.result()

    handle.cancel()
    with pytest.raises(TaskCancelled):
        handle.result()


def test_a_pause_without_an_exception_raises_its_error(quorate_cluster):
    @task("hang", timeout=0.01, backoff={"initial": 3600, "max": 3600})
    async def hang():
        await asyncio.Event().wait()

    @task("order")
    async def order(context):
        await context.step("hang", hang)

    quorate_cluster.serve(order, hang)
    order.submit()

    with pytest.raises(RuntimeError, match="time"):
        quorate_cluster.run_until_idle()

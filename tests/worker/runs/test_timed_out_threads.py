"""A retry or a compensation waits for a thread that has timed out, and its result counts."""

import asyncio
import contextlib
import threading

import pytest

from quorate import Context, StepFailed, batch_task, task
from quorate.worker.runs import hung_runs
from tests.shared_list import SharedList
from tests.waiting import until

pytestmark = pytest.mark.slow

END_SECONDS = 30
QUICK = {"timeout": 0.1, "backoff": {"initial": 0.001}}


def overrun(context):
    """Return once the timeout has reached the caller, who does not see it."""
    until(lambda: context.cancelled.reason == "timeout")


def ended(cluster, handler, *args):
    cluster.serve(handler)
    found = handler.submit(*args).ended(END_SECONDS)
    return found["status"], found["result"] or found["error"]


def test_the_result_of_a_slow_thread_counts(quorate_cluster, caplog):
    letters = []

    @task("send", **QUICK)
    def send(context):
        overrun(context)
        letters.append(context.attempt)
        context.emit("posted")
        return "sent"

    assert (ended(quorate_cluster, send), letters) == (("completed", "sent"), [1])
    assert "timed out after 0.1 s: asking it to stop. If its thread goes on" in caplog.text


def test_the_results_of_a_slow_batch_count(quorate_cluster):
    @batch_task("send", size=1, **QUICK)
    def send(numbers: list[int]):
        overrun(Context.current())
        return ["sent"] * len(numbers)

    assert ended(quorate_cluster, send, 1) == ("completed", "sent")


def test_a_thread_that_has_seen_the_stop_has_timed_out(quorate_cluster):
    runs = []

    @task("send", max_attempts=2, **QUICK)
    def send(context):
        runs.append("began")
        context.cancelled.wait(END_SECONDS)
        runs.append("ended")
        return "a part"

    assert (ended(quorate_cluster, send), runs) == (("failed", "timeout"), ["began", "ended"] * 2)


def test_a_slow_thread_keeps_its_own_error(quorate_cluster):
    @task("send", max_attempts=1, **QUICK)
    def send(context):
        overrun(context)
        raise OSError("offline")

    assert ended(quorate_cluster, send) == ("failed", "OSError: offline")


def test_an_async_handler_that_swallows_its_cancellation_has_timed_out(quorate_cluster):
    @task("send", max_attempts=1, **QUICK)
    async def send():
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        return "a part"

    assert ended(quorate_cluster, send) == ("failed", "timeout")


@pytest.mark.parametrize("timeout_of", ["step", "task"])
def test_the_retry_of_async_code_waits_for_its_job_in_a_pool(quorate_cluster, timeout_of):
    runs, may_end = [], threading.Event()

    def work():
        runs.append("began")
        may_end.wait(END_SECONDS)
        runs.append("ended")

    async def send():
        try:
            await asyncio.to_thread(work)
        finally:
            # A retry that did not wait would begin long before this.
            asyncio.get_running_loop().call_later(0.5, may_end.set)

    async def flow(context):
        await context.step("send", send).using(**QUICK)

    handler = task("flow")(flow) if timeout_of == "step" else task("send", **QUICK)(send)

    assert ended(quorate_cluster, handler)[0] == "completed"
    assert runs == ["began", "ended"] * 2


def saga(charge, calls, *, is_async, timeout_of):
    def steps(context):
        step = context.step("charge", charge, context)
        yield step.using(timeout=0.1) if timeout_of == "step" else step
        yield context.step("refund", calls.append, "refund")

    def plain(context):
        made = steps(context)
        try:
            return next(made).result()
        except StepFailed:
            next(made).result()
            return "refunded"

    async def awaiting(context):
        made = steps(context)
        try:
            return await next(made)
        except StepFailed:
            await next(made)
            return "refunded"

    options = {"timeout": 0.5} if timeout_of == "task" else {}
    return task("order", max_attempts=1, **options)(awaiting if is_async else plain)


@pytest.mark.parametrize("timeout_of", ["step", "task"])
@pytest.mark.parametrize("is_async", [False, True])
class TestSlowStep:
    def test_its_result_counts(self, quorate_cluster, is_async, timeout_of):
        calls = SharedList()

        def charge(context):
            overrun(context)
            calls.append("charge")
            return "paid"

        order = saga(charge, calls, is_async=is_async, timeout_of=timeout_of)

        assert (ended(quorate_cluster, order), calls) == (("completed", "paid"), ["charge"])

    def test_its_compensation_follows_it(self, quorate_cluster, is_async, timeout_of):
        calls = SharedList()

        def charge(context):
            context.cancelled.wait(END_SECONDS)
            calls.append("charge")

        order = saga(charge, calls, is_async=is_async, timeout_of=timeout_of)

        assert ended(quorate_cluster, order) == ("completed", "refunded")
        assert calls == ["charge", "refund"]


@pytest.mark.parametrize(("has_more", "end"), [(False, "sent"), (True, "timeout")])
def test_a_plain_workflow_may_return_after_its_timeout_but_starts_no_step(
    quorate_cluster, has_more, end
):
    @task("flow", timeout=0.5, max_attempts=1)
    def flow(context):
        context.step("load", int).result()
        overrun(context)
        return context.step("more", str, "more").result() if has_more else "sent"

    assert ended(quorate_cluster, flow)[1] == end


@pytest.mark.long
@pytest.mark.parametrize("timeout_of", ["step", "task", "async step"])
def test_a_worker_inside_a_program_reports_a_hung_thread_and_lets_the_retry_go(
    quorate_cluster, monkeypatch, caplog, timeout_of
):
    monkeypatch.setattr(hung_runs, "HUNG_SECONDS", 6)
    calls, released = SharedList(), threading.Event()

    def charge(_context):
        released.wait(60)

    async def charge_in_pool(context):
        await asyncio.to_thread(charge, context)

    if timeout_of == "async step":
        order = saga(charge_in_pool, calls, is_async=True, timeout_of="step")
    else:
        order = saga(charge, calls, is_async=False, timeout_of=timeout_of)

    assert ended(quorate_cluster, order) == ("completed", "refunded")
    until(lambda: "the worker cannot end it" in caplog.text)
    released.set()

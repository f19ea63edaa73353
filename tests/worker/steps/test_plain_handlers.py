"""Steps work in plain handlers, on a thread and in a process."""

from __future__ import annotations

import asyncio
import threading

import pytest

from quorate import task
from quorate.testing import MemoryCluster
from tests.waiting import until
from tests.worker.steps import flows
from tests.worker.steps.trail import noted, settle, started, statuses

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module", params=["thread", "process"])
def cluster(request):
    with MemoryCluster() as cluster:
        cluster.serve(flows, slots=1, processes=request.param == "process")
        yield cluster


@pytest.fixture
def trail(tmp_path):
    return str(tmp_path / "trail")


def test_each_kind_of_step_runs_once(cluster, trail):
    handle = flows.everything.submit(trail)
    settle(cluster)
    assert (handle.status(), noted(trail)) == ("blocked", ["boot"])

    handle.signal("go", "now")

    assert handle.result(timeout=30) == [[2, 3, 4], "now", True]
    assert noted(trail) == ["boot", "stop"]


def test_only_the_final_failure_of_a_function_is_compensated(cluster, trail):
    handle = flows.saga.submit(trail, "declined")

    settle(cluster)

    assert handle.task()["error"] == (
        "StepFailed: step 'charge#1' failed: declined. To start over, use `quorate resume ID --from"
        " STEP --new-keys` with the first step that was undone, or an earlier one that made any"
        " undone step's key. If nothing was undone, that could"
        " repeat a payment, so go forward instead: `quorate resume ID --from 'charge#1'`, with"
        " `--past STEP` for each compensation that has completed"
    )
    assert noted(trail) == ["charge", "charge", "release:False"]


@pytest.mark.parametrize(("how", "status"), [("hangs", "processing"), ("works", "blocked")])
@pytest.mark.usefixtures("cluster")
def test_a_cancelled_workflow_compensates(trail, how, status):
    handle = flows.saga.submit(trail, how)
    until(lambda: noted(trail) and handle.status() == status)

    handle.cancel()

    assert handle.ended(timeout=30)["status"] == "cancelled"
    assert noted(trail) == ["charge", "release:False"]
    assert statuses(handle)["charge#1"] == ("cancelled" if how == "hangs" else "completed")


@pytest.mark.usefixtures("cluster")
def test_a_restart_keeps_the_dependencies_and_renews_the_keys():
    before = [flows.double.submit(number) for number in (5, 4)]

    assert flows.counter.using(depends_on=before).submit().result(timeout=30) == [3, 10, 8]


def test_threads_run_branches(cluster):
    handle = flows.threads.submit()

    cluster.advance(125)

    assert handle.result(timeout=30) == ["A", "B"]


def test_a_thread_that_misses_the_suspension_gets_another_run(cluster):
    def ask(context):
        if context.deliveries == 1:
            context.cancelled.wait(30)
            with pytest.raises(asyncio.CancelledError):
                context.step("ask", int).result()
        else:
            context.step("ask", int).result()

    @task("late")
    def flow(context):
        thread = threading.Thread(target=ask, args=[context])
        thread.start()
        try:
            context.signal("answer").result()
        finally:
            thread.join()

    assert statuses(started(cluster, flow)) == {"ask#1": "completed"}

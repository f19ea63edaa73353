"""A run whose replay is costly waits for its children in place. No CPU time is really used."""

import threading
from types import SimpleNamespace

import pytest

from quorate import BlockingClient, Context, TaskCancelled, task
from quorate.worker.steps.running import staying


@pytest.fixture
def begin(quorate_cluster, monkeypatch):
    """Starts a workflow that seems to use *seconds* of CPU, and then awaits *wait*."""
    used = threading.local()
    monkeypatch.setattr(staying, "COSTLY_SECONDS", 0.05)
    monkeypatch.setattr(
        staying, "time", SimpleNamespace(thread_time=lambda: vars(used).get("s", 0))
    )

    def begin(seconds, wait, *, slots=4, is_plain=False, **options):
        def work(context):
            used.s = vars(used).get("s", 0) + seconds
            return wait(context)

        async def costly(context: Context):
            await context.step("first", int)
            return await work(context)

        def plain(context: Context):
            context.step("first", int).result()
            return work(context).result()

        handler = task("costly", **options)(plain if is_plain else costly)
        quorate_cluster.serve(handler, quick, slots=slots)
        return handler.submit()

    return begin


@task("quick")
async def quick() -> int:
    return 7


def child(context):
    return context.step("child", quick)


def unserved(context):
    return context.step("child", task("unserved")(quick.function))


def wait_for_child(handle):
    with BlockingClient() as client:
        cursor = None
        while not handle.task().get("children"):
            cursor = client.steps_page(handle.id, cursor=cursor, wait=20)["next"]


@pytest.mark.parametrize("is_plain", [False, True])
def test_a_costly_run_gets_the_result_of_its_child_without_a_replay(begin, is_plain):
    handle = begin(600, child, is_plain=is_plain)

    assert (handle.result(timeout=30), handle.task()["deliveries"]) == (7, 1)


@pytest.mark.parametrize(
    ("seconds", "wait", "options"),
    [
        (0.06, unserved, {}),
        (600, unserved, {"slots": 1}),
        (600, unserved, {"limits": ["one"]}),
        (600, lambda context: context.sleep("nap", 900), {}),
        (600, lambda context: context.all(unserved(context), context.signal("go")), {}),
    ],
    ids=["time is up", "no free slot", "holds units", "sleep", "signal"],
)
def test_otherwise_it_is_suspended(begin, seconds, wait, options):
    with BlockingClient() as client:
        client.set_limit("one", concurrency=1)
    handle = begin(seconds, wait, **options)

    assert any(each["status"] == "blocked" for each in handle.watch())


def test_a_cheap_run_is_replayed(begin):
    handle = begin(0.02, child)

    assert (handle.result(timeout=30), handle.task()["deliveries"]) == (7, 2)


def test_a_cancel_ends_the_stay(begin):
    wait_for_child(handle := begin(600, unserved))

    handle.cancel()

    with pytest.raises(TaskCancelled):
        handle.result(timeout=30)


def test_a_worker_that_stops_does_not_wait_for_it(begin, quorate_cluster):
    wait_for_child(handle := begin(600, unserved))

    quorate_cluster.stop_workers()

    assert handle.task()["status"] in ("pending", "blocked")


@pytest.mark.integration
def test_the_stay_does_not_count_towards_the_timeout(begin):
    handle = begin(4, unserved, timeout=3, max_attempts=1)

    waited = (each["status"] for each in handle.watch() if each["status"] in ("blocked", "failed"))

    assert next(waited) == "blocked"

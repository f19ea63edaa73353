"""A run whose replay is costly waits in its slot. No CPU time is really used."""

import threading
from types import SimpleNamespace

import pytest

from quorate import BlockingClient, Context, TaskCancelled, task
from quorate.worker.steps.running import staying

pytestmark = pytest.mark.slow


@pytest.fixture
def begin(quorate_cluster, monkeypatch):
    """Starts a workflow whose second run seems to use *seconds* of CPU, and awaits *wait*."""
    used = threading.local()
    monkeypatch.setattr(staying, "COSTLY_SECONDS", 0.004)
    monkeypatch.setattr(staying, "SECONDS_MAX", 600)
    monkeypatch.setattr(
        staying, "time", SimpleNamespace(thread_time=lambda: vars(used).get("s", 0))
    )

    def begin(seconds, wait, *, slots=4, is_plain=False, **options):
        def work(context):
            used.s = vars(used).get("s", 0) + seconds
            return wait(context)

        async def costly(context: Context):
            await context.step("first", quick)
            return await work(context)

        def plain(context: Context):
            context.step("first", quick).result()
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


def signal(context):
    return context.signal("go")


def wait_for_child(handle):
    with BlockingClient() as client:
        page = client.steps_page(handle.id)
        while all(step["name"] != "child#1" for step in page["steps"]):
            page = client.steps_page(handle.id, cursor=page["next"], wait=20)


def end_of_second_run(handle):
    later = (each["status"] for each in handle.watch() if each["deliveries"] > 1)
    return next(status for status in later if status != "processing")


@pytest.mark.parametrize("is_plain", [False, True])
@pytest.mark.parametrize(
    ("wait", "result"),
    [
        (child, 7),
        (lambda context: context.sleep("nap", 0.02), None),
        (lambda context: context.all([child(context), context.sleep("nap", 0.02)]), [7, None]),
    ],
    ids=["child", "sleep", "both"],
)
def test_a_costly_run_goes_on_without_a_replay(begin, wait, result, is_plain):
    handle = begin(600, wait, is_plain=is_plain)

    assert (handle.result(timeout=30), handle.task()["deliveries"]) == (result, 2)


def test_it_gets_a_signal_without_a_replay(begin):
    handle = begin(600, lambda context: context.all([child(context), signal(context)]))
    wait_for_child(handle)

    handle.signal("go", 8)

    assert (handle.result(timeout=30), handle.task()["deliveries"]) == ([7, 8], 2)


def test_a_run_that_has_stayed_for_long_is_suspended_at_its_next_wait(quorate_cluster, monkeypatch):
    monkeypatch.setattr(staying, "COSTLY_SECONDS", 0)
    monkeypatch.setattr(staying, "REPLAYS", 1e9)
    monkeypatch.setattr(staying, "SECONDS_MAX", 600)
    monkeypatch.setattr(staying, "RENEWAL_SECONDS", 0)

    @task("rounds")
    async def rounds(context: Context):
        for _ in range(3):
            await child(context)
        return context.deliveries

    quorate_cluster.serve(rounds, quick, slots=4)

    assert rounds.submit().result(timeout=30) == 3


@pytest.mark.parametrize(
    ("seconds", "wait", "options"),
    [
        (0.005, unserved, {}),
        (600, unserved, {"slots": 1}),
        (600, unserved, {"limits": ["one"]}),
    ],
    ids=["time is up", "no free slot", "holds units"],
)
def test_otherwise_it_is_suspended(begin, seconds, wait, options):
    with BlockingClient() as client:
        client.set_limit("one", concurrency=1)
    handle = begin(seconds, wait, **options)

    assert end_of_second_run(handle) == "blocked"


def test_a_cheap_run_is_replayed(begin):
    handle = begin(0.001, child)

    assert (handle.result(timeout=30), handle.task()["deliveries"]) == (7, 3)


def test_a_cancel_ends_the_stay(begin):
    wait_for_child(handle := begin(600, unserved))

    handle.cancel()

    with pytest.raises(TaskCancelled):
        handle.result(timeout=30)


def test_a_worker_that_stops_does_not_wait_for_it(begin, quorate_cluster):
    wait_for_child(handle := begin(600, unserved))

    quorate_cluster.stop_workers()

    assert handle.task()["status"] in ("pending", "blocked")


@pytest.mark.long
@pytest.mark.parametrize("wait", [unserved, signal])
def test_the_stay_does_not_count_towards_the_timeout(begin, wait):
    handle = begin(1, wait, timeout=2, max_attempts=1)

    assert end_of_second_run(handle) == "blocked"

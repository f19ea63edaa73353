"""`map` and `submit_each`, with a real node and worker."""

import asyncio
import io
import itertools
import threading
from collections import Counter

import pytest
from tqdm import tqdm

from quorate import BlockingClient, Client, Context, RequestRefused, TaskFailed, task
from tests.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("error")]

go_on = threading.Event()


@task("divide", max_attempts=1)
async def divide(a: int, b: int = 1) -> int:
    return a // b


@task("hold", max_attempts=1)
def hold(what: str) -> str:
    assert what != "fail"
    assert what != "wait" or go_on.wait(60)
    return what


@task("size")
async def size(data: list) -> int:
    return len("".join(data))


@pytest.fixture
def cluster(quorate_cluster):
    go_on.clear()
    quorate_cluster.serve(divide, hold, size, slots=2)
    yield quorate_cluster
    go_on.set()


async def until_zero(queue):
    while number := await queue.get():
        yield number


async def listed(items):
    for each in items:
        yield each


def statuses():
    with BlockingClient() as client:
        return Counter(each["status"] for each in client.tasks())


@pytest.mark.usefixtures("cluster")
class TestWithWorker:
    def test_results_come_in_order_and_tqdm_knows_their_number(self):
        bar = tqdm(divide.map(range(50), itertools.repeat(2), in_flight=8), file=io.StringIO())

        assert (bar.total, list(bar)) == (50, [number // 2 for number in range(50)])
        assert list(tqdm(divide.map(iter(())), disable=True)) == []

    def test_results_can_come_as_they_end(self):
        results = hold.map(["wait", "a", "b"], ordered=False)

        assert [next(results), next(results), go_on.set(), *results] == ["a", "b", None, "wait"]

    def test_an_endless_iterable_is_read_only_as_needed(self):
        numbers = itertools.count()
        results = divide.map(numbers, in_flight=10)

        assert list(itertools.islice(results, 25)) == list(range(25))
        results.close()
        assert next(numbers) <= 35

    def test_a_failure_cancels_what_waits_and_lets_the_rest_finish(self):
        results = hold.using(timeout=600).map(["a", "fail", *["wait"] * 100], in_flight=16)

        assert next(results) == "a"
        until(lambda: statuses()["failed"] and statuses()["processing"] == 2)
        with pytest.raises(TaskFailed):
            next(results)

        go_on.set()
        until(lambda: not statuses()["processing"])
        assert statuses() == {"completed": 3, "failed": 1, "cancelled": 12}

    def test_failures_can_be_results(self):
        results = divide.map([4, 4, 4], [2, 0, 1], return_exceptions=True, in_flight=1)

        assert list(map(type, results)) == [int, TaskFailed, int]

    def test_failures_keep_their_places_among_results_that_are_read_together(self):
        results = divide.map(itertools.repeat(6), [2, 0, 3] * 20, return_exceptions=True)

        assert [getattr(each, "real", "failed") for each in results] == [3, "failed", 2] * 20

    def test_a_slow_last_item_does_not_hold_up_the_others(self):
        results = hold.map([*"a" * 30, "wait"])

        assert [*itertools.islice(results, 30), go_on.set(), *results] == [*"a" * 30, None, "wait"]

    def test_a_stopped_map_does_not_seem_complete_when_it_is_iterated_again(self):
        results = divide.map([4, 4, 4], [2, 0, 1])
        with pytest.raises(TaskFailed):
            list(results)

        with pytest.raises(RuntimeError, match="stopped by TaskFailed after 1 results"):
            list(results)

    def test_an_error_of_the_iterable_comes_after_the_earlier_results(self):
        results = divide.map(divide.map([4, 4, 4, 4], [1, 2, 0, 4]))

        assert [next(results), next(results)] == [4, 2]
        with pytest.raises(TaskFailed):
            next(results)
        with pytest.raises(ZeroDivisionError, match="The first 2 items were submitted"):
            divide.submit_each(4 // each for each in (1, 2, 0))

    def test_zip_causes_no_warning(self):
        assert dict(zip("ab", divide.map([1, 2], in_flight=2), strict=False)) == {"a": 1, "b": 2}

    def test_a_map_that_is_dropped_warns_and_cancels(self):
        with pytest.warns(RuntimeWarning, match="after result 1,") as caught:
            next(hold.using(key="one").map(["a", "wait", "b", "c"]))

        assert caught[0].filename == __file__
        assert statuses()["cancelled"] >= 2

    @pytest.mark.slow
    def test_items_may_be_large_and_may_be_one_changing_object(self):
        def growing():
            parts = []
            for _ in range(40):
                parts.append("x" * 30_000)
                yield parts

        assert list(size.map(growing())) == list(range(30_000, 1_200_001, 30_000))

    async def test_async_code_maps_over_an_async_iterable(self):
        async def numbers():
            for number in range(30):
                yield number * 2

        results = divide.amap(numbers(), itertools.repeat(2), in_flight=8)

        assert [each async for each in results] == list(range(30))
        assert [await each for each in await divide.asubmit_each([1, 2])] == [1, 2]

    async def test_items_and_results_do_not_wait_for_a_source_that_pauses(self):
        queue = asyncio.Queue()
        queue.put_nowait(8)
        seen = []

        async with asyncio.timeout(10):
            async for half in divide.amap(until_zero(queue), itertools.repeat(2)):
                seen.append(half)
                queue.put_nowait(half)

        assert seen == [4, 2, 1, 0]


@pytest.mark.usefixtures("quorate_cluster")
class TestWithoutWorker:
    async def test_a_timeout_does_not_count_the_wait_for_the_first_item(self):
        results = divide.amap(until_zero(asyncio.Queue()), timeout=0.001)

        with pytest.raises(TimeoutError, match=r"^$"):  # Only that of `wait_for` has no text.
            await asyncio.wait_for(anext(results), 0.4)

    async def test_a_timeout_stops_a_map_whose_source_pauses(self):
        items, queue = [1, 2, 3], asyncio.Queue()
        for each in items:
            queue.put_nowait(each)
        source = until_zero(queue)

        with pytest.raises(TimeoutError, match="the map has not ended"):
            await asyncio.wait_for(anext(divide.amap(source, timeout=0.001)), 10)

        assert await asyncio.to_thread(statuses) == Counter(cancelled=len(items))
        assert await anext(source, "closed") == "closed"

    async def test_a_source_that_pauses_is_submitted_meanwhile_and_read_in_one_task(self):
        readers, resumed = set(), asyncio.Event()

        async def numbers():
            for number in range(3):
                readers.add(asyncio.current_task())
                yield number
                await resumed.wait()

        submitting = asyncio.ensure_future(divide.asubmit_each(numbers()))
        await asyncio.to_thread(until, statuses, timeout_seconds=10)
        resumed.set()

        assert [(await each.task())["data"]["a"] for each in await submitting] == [0, 1, 2]
        assert len(readers) == 1

    async def test_the_errors_of_an_async_source_reach_the_caller(self):
        with pytest.raises(ZeroDivisionError, match="The first 2 items were submitted"):
            await divide.asubmit_each(listed(4 // each for each in (1, 2, 0)))
        with pytest.raises(TypeError, match="the item at index 1"):
            await anext(divide.amap(listed([1, object()])))

    def test_a_timeout_cancels_the_tasks(self):
        with pytest.raises(TimeoutError, match="the map has not ended"):
            list(divide.map(range(100), timeout=0.001, in_flight=5))

        assert statuses() == {"cancelled": 5}

    async def test_cancelling_the_caller_cancels_the_tasks(self):
        async with Client() as client:
            waiting = asyncio.ensure_future(anext(client.map("divide", range(5))))
            await asyncio.to_thread(until, statuses)
            waiting.cancel()
            await asyncio.wait([waiting])

        assert await asyncio.to_thread(statuses) == {"cancelled": 5}

    @pytest.mark.parametrize("method", [size.map, size.submit_each])
    def test_an_item_that_the_node_refuses_is_named(self, method):
        with pytest.raises(RequestRefused, match=r"(?s)not finite.*the item at index 2\."):
            list(method([[1.0], [2.0], [float("nan")], [3.0]]))

    async def test_an_interrupted_submission_counts_the_items_under_way(self):
        def numbers():
            asyncio.current_task().cancel()
            yield 1

        with pytest.raises(asyncio.CancelledError, match="next 1 were under way"):
            await asyncio.create_task(divide.asubmit_each(numbers()))

    def test_a_handler_from_a_cell_is_explained(self):
        with pytest.raises(TimeoutError, match="from a notebook or a prompt"):
            task("__main__.cell")(size.function).submit([]).result(timeout=0)

    def test_the_task_of_somebody_else_is_not_cancelled(self):
        unique = divide.using(unique="unfinished")
        unique.submit(1)

        with pytest.raises(TimeoutError):
            list(unique.map([1, 2], timeout=0.001))

        assert statuses() == {"pending": 1, "cancelled": 1}

    @pytest.mark.slow
    def test_any_number_of_items_is_submitted_at_once(self):
        handles = divide.submit_each(range(2_500))

        assert (handles[-1].task()["data"], statuses()) == ({"a": 2_499}, {"pending": 2_500})

    @pytest.mark.slow
    def test_an_error_says_how_many_were_submitted(self):
        with pytest.raises(TypeError, match="cannot be sent") as caught:
            size.submit_each([*[["a"]] * 1_001, [object()]])

        assert f"The first {statuses().total():,} items" in caught.value.__notes__[-1]


def test_a_map_that_nobody_iterates_warns():
    with pytest.warns(RuntimeWarning, match="before it submitted a task.*submit_each"):
        divide.map([1])


def test_a_workflow_is_pointed_to_its_own_way(quorate_cluster):
    @task("flow", max_attempts=1)
    def flow(context: Context):
        return list(divide.map(context.step("load", lambda: [1]).result()))

    quorate_cluster.serve(flow)

    with pytest.raises(TaskFailed, match=r"context\.all"):
        flow.submit().result(30)


@task("in_step", max_attempts=1)
def map_in_step(context: Context):
    return context.step("all", lambda: list(divide.map([1, 2]))).result()


@task("in_async_step", max_attempts=1)
async def amap_in_step(context: Context):
    async def all_items():
        return [each async for each in divide.amap(listed([1, 2]))]

    return await context.step("all", all_items)


@task("before_step", max_attempts=1)
def map_before_step(context: Context, has_step: bool):
    results = list(divide.map([1, 2]))
    return context.step("copy", list, results).result() if has_step else results


@pytest.mark.parametrize("flow", [map_in_step, amap_in_step])
def test_a_step_may_map(quorate_cluster, flow):
    quorate_cluster.serve(flow, divide)

    handle = flow.submit()

    assert (handle.result(30), handle.task()["warnings"]) == ([1, 2], [])


def test_a_map_is_refused_only_if_a_step_follows(quorate_cluster):
    quorate_cluster.serve(map_before_step, divide)

    plain, with_step = (map_before_step.submit(has_step) for has_step in (False, True))

    assert plain.result(30) == [1, 2]
    assert "sends the task 'divide' outside a step" in with_step.ended(30)["error"]


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (divide.map, "one iterable for each parameter"),
        (lambda: divide.map([1], 2), "not 2. To give every task"),
        (lambda: hold.submit_each("abc"), "not 'abc'"),
        (lambda: divide.map([1], b=2), "no option 'b'"),
        (lambda: divide.map([1], in_flight=0), "from 1 up, not 0"),
        (lambda: divide.using(idempotency_key="a").map([1]), "cannot share the option"),
        (lambda: divide.using(unique="unfinished", unique_key="k").map([1]), "option unique_key"),
        (lambda: divide.using(debounce=1, unique_key="k").submit_each([1]), "option unique_key"),
        (lambda: divide.submit_each([1, 2, 3], [1, 2]), "ends at index 2, but another has more"),
    ],
)
def test_a_mistake_is_explained_at_once(call, message):
    with pytest.raises((TypeError, ValueError), match=message):
        call()


@pytest.mark.usefixtures("cluster")
@pytest.mark.parametrize("form", [iter, listed])
@pytest.mark.parametrize(("first", "second"), [([4, 6, 8], [2, 2]), ([4, 6], [2, 2, 2])])
async def test_a_longer_iterator_raises_after_the_complete_items(form, first, second):
    results = divide.amap(form(first), second)

    assert [await anext(results), await anext(results)] == [2, 3]
    with pytest.raises(ValueError, match="ends at index 2, but another has more"):
        await anext(results)


@pytest.mark.usefixtures("cluster")
def test_the_endless_iterators_of_itertools_may_be_longer():
    endless = itertools.repeat(2), itertools.count(2), itertools.cycle([2])

    assert [list(divide.map([6, 6], each)) for each in endless] == [[3, 3], [3, 2], [3, 3]]

"""Batch handlers on a real worker, alone and with other features."""

import asyncio
import copy
import json
import threading
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection

import pytest

from quorate import (
    BlockingClient,
    Context,
    Encrypted,
    GiveUp,
    Retry,
    StepFailed,
    batch_task,
    middleware,
    resource,
    task,
)
from tests.worker.batch_handlers import in_process, on_loop, on_thread

pytestmark = pytest.mark.slow

KINDS = pytest.mark.parametrize(
    "handler", [on_loop, on_thread, pytest.param(in_process, marks=pytest.mark.slow)]
)


@dataclass
class Point:
    x: int


@batch_task(size=3, wait=600)
def mirror(points: list[Point]) -> list[Point | ValueError]:
    return [Point(-each.x * len(points)) for each in points]


def outcomes(cluster, handler, items):
    cluster.serve(handler, slots=1)
    handles = [handler.submit(each) for each in items]
    cluster.run_until_idle(raise_failures=False)
    return [each.ended()["error"] or each.result() for each in handles]


@KINDS
def test_each_item_gets_its_own_result_or_exception(quorate_cluster, handler):
    found = outcomes(quorate_cluster, handler, [2, 3, 4, 6, 8])

    assert found == [[1, 4], "3 is odd", [2, 4], [3, 4], [4, 1]]


@KINDS
def test_a_batch_that_raises_is_halved_until_one_item_fails(quorate_cluster, handler):
    found = outcomes(quorate_cluster, handler, [2, 13, 4, 6])

    assert found == [[1, 1], "ConnectionError: unlucky", [2, 2], [3, 2]]


@pytest.mark.parametrize(("options", "error"), [({"max_attempts": 1}, ValueError), ({}, GiveUp)])
def test_a_batch_that_must_not_be_retried_is_not_split(quorate_cluster, caplog, options, error):
    calls = []

    @batch_task("mails", size=3, wait=600, **options)
    def send(context: Context, numbers: list[int]) -> None:
        calls.append((numbers, context.is_last_attempt))
        raise error("bounced")

    errors = outcomes(quorate_cluster, send, [1, 2, 3])

    assert calls == [([1, 2, 3], "max_attempts" in options)]
    assert all(each.startswith("its batch of 3 failed: ") and "bounced" in each for each in errors)
    (record,) = [each for each in caplog.records if " failed" in each.message]
    assert record.message == "a batch of 3 tasks of type mails failed"
    assert record.levelname == "ERROR"


def test_only_the_item_that_kills_its_process_fails(quorate_cluster):
    result, error = outcomes(quorate_cluster, in_process, [2, 666])

    assert result == [1, 1]
    assert "exited with status 1" in error


@pytest.mark.parametrize(
    ("returned", "end"),
    [([], ": it got 2, and returned 0"), (None, ", not NoneType"), ("ab", ", not str")],
)
def test_a_wrong_list_of_results_gives_no_item_a_result(quorate_cluster, returned, end):
    @batch_task("short", size=2, wait=600)
    def short(_items: list[int]) -> list[int]:
        return returned

    rule = "short must return a list with one result or exception for each item"
    error = f"its batch of 2 failed: {rule}{end}"
    assert outcomes(quorate_cluster, short, [1, 2]) == [error, error]


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(("reorder", "kept"), [(list.sort, []), (list.reverse, ["of 1"])])
def test_items_that_were_moved_in_the_list_fail_at_once(quorate_cluster, reorder, kept, is_async):
    calls = []

    def plain(numbers: list[int]) -> list[str]:
        calls.append(list(numbers))
        reorder(numbers)
        return [f"of {each}" for each in numbers]

    async def awaited(numbers: list[int]) -> list[str]:
        return plain(numbers)

    handler = batch_task("moves", size=3, wait=600)(awaited if is_async else plain)

    found = outcomes(quorate_cluster, handler, [3, 1, 2])

    assert [each for each in found if not each.startswith("moves has reordered")] == kept
    assert calls == [[3, 1, 2]]


@pytest.mark.parametrize("read", [list, lambda items: items[0]])
def test_the_items_of_a_reordered_list_cannot_be_read(quorate_cluster, read):
    rows = []

    @batch_task("sorts", size=3, wait=600)
    def insert(context: Context, numbers: list[int]) -> None:
        numbers.sort()
        rows.append(read(context.items))

    errors = outcomes(quorate_cluster, insert, [3, 1, 2])

    assert rows == []
    assert all("context.items no longer matches" in each for each in errors)


def test_items_that_were_paired_before_a_sort_keep_their_ids(quorate_cluster):
    rows, logged = {}, []

    @middleware
    def log_ids(context: Context) -> Iterator[None]:
        yield
        logged.extend(item.task_id for item in context.items)

    @batch_task("pairs", size=3, wait=600)
    def insert(context: Context, numbers: list[int]) -> None:
        rows.update(zip(numbers, copy.deepcopy(context.items), strict=True))
        numbers.sort()

    quorate_cluster.serve(insert, middleware=[log_ids])
    ids = {number: insert.submit(number).id for number in (3, 1, 2)}
    quorate_cluster.run_until_idle()

    assert {number: item.task_id for number, item in rows.items()} == ids
    assert logged == list(ids.values())


def double_in_place(numbers):
    numbers[:] = [2 * each for each in numbers]
    return numbers


@pytest.mark.parametrize(
    ("function", "results"),
    [
        (lambda numbers: numbers.sort(), [None] * 3),
        (lambda numbers: numbers.sort() or [True] * 3, [True] * 3),
        (lambda numbers: [2 * numbers.pop(0) for _ in range(3)], [6, 2, 4]),
        (double_in_place, [6, 2, 4]),
    ],
)
def test_a_handler_may_change_its_list_in_harmless_ways(quorate_cluster, function, results):
    handler = batch_task("changes", size=3, wait=600)(function)

    assert outcomes(quorate_cluster, handler, [3, 1, 2]) == results


def test_a_forgotten_list_of_exceptions_completes_no_item(quorate_cluster):
    @batch_task("forgets")
    def forgets(_items: list[int]) -> list[Exception | None]: ...

    assert outcomes(quorate_cluster, forgets, [1])[0].endswith("not NoneType")


def test_nothing_derives_from_the_unfit_item_of_another_tenant(quorate_cluster):
    derived = []

    @middleware
    def before(_context: Context) -> Iterator[None]:
        derived.append(mirror.submit(Point(1)))
        yield

    @batch_task("derive", size=2, wait=600)
    def derive(points: list[Point]) -> None:
        derived.append(mirror.submit(points[0]))

    quorate_cluster.serve(derive, middleware=[before])
    with BlockingClient() as client:
        client.submit("derive", {"y": 1}, tenant="a")
        derive.using(tenant="b").submit(Point(1)).result(timeout=30)

        assert [client.task(each.id)["origin"] for each in derived[:2]] == [None, None]


@pytest.mark.parametrize("count", [1, 2])
def test_a_cancelled_workflow_whose_type_now_has_batches_is_cancelled(quorate_cluster, count):
    @task("changed")
    async def flow(context: Context, x: int) -> None:
        await context.sleep("nap", 1_000 + x)

    quorate_cluster.serve(flow)
    handles, calls = [flow.submit(x) for x in range(count)], []
    quorate_cluster.advance(1)
    quorate_cluster.stop_workers()
    for each in handles:
        each.cancel()

    quorate_cluster.serve(batch_task("changed", wait=0)(lambda x: calls.append(len(x))))
    quorate_cluster.run_until_idle()

    assert ([each.ended()["status"] for each in handles], calls) == (["cancelled"] * count, [])


def test_a_result_that_cannot_be_sent_fails_only_its_item(quorate_cluster):
    handler = batch_task("odd", size=2, wait=600)(lambda _items: [object(), 2])

    error, result = outcomes(quorate_cluster, handler, [1, 2])

    assert (error[:29], result) == ("the result cannot be reported", 2)


def test_a_snoozed_batch_stays_whole(quorate_cluster):
    calls = []

    @batch_task("insert", size=3, wait=600)
    def insert(rows: list[int]) -> None:
        calls.append(rows)
        if len(calls) == 1:
            raise Retry(after=30, counts=False)

    assert outcomes(quorate_cluster, insert, [1, 2, 3]) == [None] * 3
    assert calls == [[1, 2, 3]] * 2


def test_data_from_http_that_does_not_fit_is_left_out(quorate_cluster):
    quorate_cluster.serve(mirror)
    for data in ({"x": 1}, {"y": 2}, {"x": 3}):
        body = json.dumps({"type": mirror.name, "data": data}).encode()
        with closing(HTTPConnection(quorate_cluster.url.removeprefix("http://"))) as connection:
            connection.request("POST", "/tasks", body, {"Content-Type": "application/json"})
            connection.getresponse().read()

    with pytest.raises(Exception, match="x: Field required"):
        quorate_cluster.run_until_idle()

    first, _, third = quorate_cluster.submitted(mirror)
    assert (first.result, third.result) == (Point(-2), Point(-6))


def test_the_children_of_workflows_share_a_batch(quorate_cluster):
    @task("flow")
    async def flow(context: Context, x: int) -> int:
        return (await context.step("mirror", mirror, Point(x))).x

    quorate_cluster.serve(flow, mirror, slots=1)
    handles = [flow.submit(x) for x in (1, 2, 3)]

    assert [each.result(timeout=30) for each in handles] == [-3, -6, -9]


def test_debounced_items_share_a_batch_with_their_newest_data(quorate_cluster):
    quorate_cluster.serve(mirror)
    mirror.using(debounce=30, unique_key="a").submit(Point(1))
    quorate_cluster.advance(60)  # It gathers by now.

    handles = [mirror.using(debounce=30, unique_key=key).submit(Point(5)) for key in "ab"]
    quorate_cluster.advance(700)

    assert [each.result(timeout=30) for each in handles] == [Point(-10)] * 2


async def test_a_workflow_without_a_cluster_runs_its_items_singly():
    context = Context()

    assert await context.step("mirror", mirror, Point(1)) == Point(-1)
    with pytest.raises(StepFailed, match="3 is odd"):
        await context.step("half", on_loop, 3)


@pytest.mark.parametrize("size", [600_000, 1_500_000])
def test_large_items_and_results_share_a_batch(quorate_cluster, size):
    @batch_task("grow", size=3, wait=600)
    def grow(texts: list[str]) -> list[str]:
        return [f"{each}{len(texts)}" for each in texts]

    texts = [letter * size for letter in "abc"]

    assert outcomes(quorate_cluster, grow, texts) == [f"{each}3" for each in texts]


def test_items_and_results_can_be_encrypted(quorate_cluster):
    @batch_task("shout", size=2, wait=600)
    async def shout(texts: list[Encrypted[str]]) -> list[Encrypted[str] | Exception]:
        return [texts[0].upper(), GiveUp(f"bad {texts[1]}")]

    quorate_cluster.serve(shout)
    handles = [shout.submit(each) for each in ("secret-one", "secret-two")]

    assert handles[0].result(timeout=30) == "SECRET-ONE"
    assert "secret-" not in str([each.ended() for each in handles]).lower()


@pytest.mark.parametrize(("tenants", "shared"), [("aa", "a"), ("ab", None)])
def test_middleware_and_resources_serve_the_whole_call(quorate_cluster, tenants, shared):
    seen = []

    @resource
    def pool() -> Iterator[str]:
        yield "pool"

    @middleware
    def around(context: Context) -> Iterator[None]:
        seen.append(context.tenant)
        yield

    @batch_task("look", size=2, wait=600)
    def look(context, _items):
        seen.append(mirror.submit(Point(1)).id)
        return [[context.get(pool), each.task_id, each.tenant] for each in context.items]

    quorate_cluster.serve(look, resources=[pool], middleware=[around])
    handles = [look.using(tenant=each).submit(0) for each in tenants]

    for handle, tenant in zip(handles, tenants, strict=True):
        assert handle.result(timeout=30) == ["pool", handle.id, tenant]
    tenant, derived = seen
    with BlockingClient() as client:
        assert (tenant, client.task(derived)["origin"]) == (shared, shared and handles[0].id)


@pytest.mark.parametrize("use", [lambda c: c.emit(1), lambda c: c.sleep("nap", 1)])
def test_what_belongs_to_one_task_is_refused(quorate_cluster, use):
    handler = batch_task("single")(lambda context, _items: use(context))

    assert "it has no steps" in outcomes(quorate_cluster, handler, [1])[0]


class Held:
    """A running batch of two items, which ends when `go` is set."""

    def __init__(self, cluster):
        began, self.go = threading.Event(), threading.Event()

        @batch_task("held", size=2, wait=600)
        async def held(items: list[int]) -> list[int]:
            began.set()
            try:
                await asyncio.to_thread(self.go.wait)
            finally:
                self.go.set()
            return items

        cluster.serve(held, slots=1)
        self.handler, self.handles = held, [held.submit(1), held.submit(2)]
        assert began.wait(30)


def test_the_others_go_on_when_an_item_loses_its_lease(quorate_cluster):
    held = Held(quorate_cluster)

    held.handles[0].cancel(force=True)
    held.go.set()

    later = [held.handler.submit(3), held.handler.submit(4)]
    assert [each.result(timeout=30) for each in (held.handles[1], *later)] == [2, 3, 4]


def test_the_handler_is_stopped_when_all_items_are_cancelled(quorate_cluster):
    held = Held(quorate_cluster)

    for each in held.handles:
        each.cancel()

    assert [each.ended()["status"] for each in held.handles] == ["cancelled"] * 2


def test_a_stopping_worker_returns_an_unfinished_batch(quorate_cluster):
    held = Held(quorate_cluster)

    quorate_cluster.stop_workers()
    quorate_cluster.serve(held.handler)

    assert [each.result(timeout=30) for each in held.handles] == [1, 2]
    assert [each.ended()["deliveries"] for each in held.handles] == [2, 2]


def single(text: str) -> list[str]: ...
def pair(texts: list[str], model: str) -> None: ...


@pytest.mark.parametrize(
    ("declare", "message"),
    [
        (lambda: batch_task(size=1_001), "size must be an integer from 1 to 1,000, not 1001"),
        (lambda: batch_task(wait=-1), "wait must be 0 to 3,600 seconds, not -1"),
        (lambda: batch_task(wait=5, ttl=2), "wait=5 must be less than ttl=2"),
        (lambda: batch_task(per_tenant="acme"), "per_tenant must be True or False"),
        (lambda: batch_task(sise=5), "size"),
        (lambda: batch_task(single), "needs parentheses"),
        (lambda: batch_task()(single), "text must be annotated as a list"),
        (lambda: batch_task()(pair), "must take one list"),
        (lambda: batch_task(process=True)(on_loop.function), "needs a plain function"),
        (lambda: task(batch_size=5), "write @batch_task"),
        (lambda: mirror.submission([Point(1)]), "points must be"),
        (lambda: on_loop.submission([1, 2]), "takes one item"),
    ],
)
def test_mistakes_get_a_clear_error(declare, message):
    with pytest.raises((TypeError, ValueError), match=message):
        declare()


def test_the_log_blames_an_item_only_for_its_own_failure(quorate_cluster, caplog):
    outcomes(quorate_cluster, on_loop, [2, 13])

    first, second, *_ = [each for each in caplog.records if " failed" in each.message]
    assert first.message.startswith("a batch of 2 tasks of type")
    assert first.levelname == "WARNING"
    assert "failed in attempt 1" in second.message

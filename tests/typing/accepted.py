"""Calls that mypy accepts, and the types of their results. mypy reads this file; it never runs."""

from __future__ import annotations

from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any, assert_type
from uuid import UUID

import quorate
from quorate import (
    BlockingClient,
    BlockingHandle,
    Client,
    Context,
    Handle,
    Signal,
    Step,
    Submission,
    types,
)
from quorate.client.declarations import Rate
from quorate.testing import MemoryCluster
from tests.typing.work import (
    Order,
    add,
    count,
    embed,
    forward,
    insert,
    loose,
    measure,
    nothing,
    options,
    pay,
    plus,
    resize,
    tick,
    total,
    welcome,
)


async def submitting(client: Client) -> None:
    handle = await client.submit(resize, "http://a", width_px=200)
    assert_type(handle, Handle[bytes])
    assert_type(await handle.result(timeout=60), bytes)
    assert_type(await handle.result(), bytes)
    assert_type(await client.submit(resize, url="http://a"), Handle[bytes])
    assert_type(await client.submit(add, [1, 2]), Handle[int])
    assert_type(await client.submit(tick), Handle[None])
    assert_type(await resize.asubmit("http://a", width_px=200), Handle[bytes])
    assert_type(add.using(priority=9).submit([1]).result(), int)
    assert_type(await client.submit(add.using(priority=9, delay=1.5), [1]), Handle[int])
    assert_type(client.handle("an id", add), Handle[int])
    assert_type(client.handle("an id"), Handle[Any])


async def submitting_by_type(client: Client) -> None:
    assert_type(await client.submit("any"), Handle[Any])
    assert_type(await client.submit("any", {"a": [1, None]}, queue="q", ttl=5), Handle[Any])
    await client.submit("any", 1, run_at=datetime.now(UTC), meta={"a": "b"}, requires=["gpu"])
    await client.submit("any", key="a", key_on_failure="hold", tenant="acme", limits={"openai": 2})
    await client.submit("any", unique="waiting")
    await client.submit("any", unique=timedelta(hours=1), unique_key="a")


async def submitting_everyday_values(client: Client) -> None:
    order = Order(UUID(int=1), {date(2026, 3, 1)})
    handle = await client.submit(pay, order, Decimal("1.50"))
    assert_type(handle, Handle[dict[date, Order]])
    assert_type(await handle, dict[date, Order])
    await client.submit("any", order)
    await client.submit("any", {"a": [datetime.now(UTC), None, {"b": {Decimal(1)}}]})


def submitting_what_is_not_known_exactly(
    client: BlockingClient, members: dict[str, object], items: list[dict[str, Any]], any_: Any
) -> None:
    client.submit("any", members)
    client.submit("any", items)
    client.submit("any", any_)
    client.submit("any", options())


async def submitting_many(client: Client) -> None:
    same = await client.submit_many([add.submission([1]), add.submission([2, 3])])
    assert_type(same, list[Handle[int]])
    plain = await client.submit_many([Submission("any", 1, queue="q"), Submission("other")])
    assert_type(plain, list[Handle[Any]])


async def looking(client: Client) -> None:
    async for task in client.tasks(status="failed", queue="q"):
        assert_type(task, types.Task)
    assert_type(await client.task("an id", wait=5), types.Task)
    assert_type(await client.purge_queue("q"), str)


async def controlling_the_flow(client: Client, blocking: BlockingClient) -> None:
    assert_type(await client.submit(add.using(key="a", unique=60), [1]), Handle[int])
    queue = await client.set_queue("q", max_concurrency=5, tenant_weights={"acme": 2}, rate=None)
    assert_type(queue, types.Queue)
    minute: Rate = {"count": 10, "seconds": timedelta(minutes=1)}
    assert_type(await client.set_limit("openai", rate=minute, per="tenant"), types.Limit)
    assert_type(blocking.set_limit("openai", concurrency=5), types.Limit)
    assert_type(blocking.set_queue("q", rate={"count": 1, "seconds": 2}), types.Queue)
    assert_type(blocking.limits(), list[types.Limit])


def blocking(client: BlockingClient) -> None:
    handle = client.submit(resize, "http://a", width_px=200)
    assert_type(handle, BlockingHandle[bytes])
    assert_type(handle.result(timeout=60), bytes)
    assert_type(handle.task(), types.Task)
    assert_type(client.submit("any", 1, priority="low"), BlockingHandle[Any])
    assert_type(client.submit_many([add.submission([1])]), list[BlockingHandle[int]])
    assert_type(client.handle("an id", add), BlockingHandle[int])
    assert_type(client.task("an id", wait=5), types.Task)
    assert_type(client.cancel(task_id="an id")["status"], types.TaskStatus)
    for task in client.tasks(status="failed"):
        assert_type(task, types.Task)


async def calling_handlers_themselves() -> None:
    assert_type(add(Context(), [1]), int)
    assert_type(await resize(Context(), "http://a"), bytes)


async def without_name_or_context(client: Client) -> None:
    assert_type(await client.submit(welcome, "a", times=2), Handle[str])
    assert_type(await client.submit(welcome.using(delay=1), address="a"), Handle[str])
    assert_type(await client.submit(count, {"a": 1}), Handle[int])
    assert_type(await client.submit(nothing), Handle[None])
    assert_type(await client.submit(loose, {"a": 1}), Handle[list[Any]])
    assert_type(await client.submit(forward, 1), Handle[str])
    assert_type(welcome("a"), str)
    assert_type(await count({}), int)
    assert_type(await loose(Context(), {}), list[Any])


def workflows(client: BlockingClient) -> None:
    first = client.submit("any", notify=welcome)
    then = nothing.using(depends_on=[first, "an id"], notify={"type": welcome, "on": ["failed"]})
    assert_type(client.submit(then).steps(), list[types.Step])
    assert_type(first.signal("paid", Decimal(5), id="a"), types.Signalled)


async def price_of(order: Order) -> Decimal:
    return Decimal(hash(order))


async def using_steps(context: Context, order: Order) -> None:
    assert_type(await context.step("a", price_of, order), Decimal)
    assert_type(context.step("a", repr, order).result(), str)
    assert_type(await context.step("a", lambda: price_of(order)), Decimal)
    assert_type(await context.step("a", resize, "http://a", width_px=200), bytes)
    assert_type(await context.step("a", add.using(priority=9).submission([1])), int)
    assert_type(await context.all(context.step("a", add, [n]) for n in range(3)), list[int])
    assert_type(await context.all(context.dependencies), list[Any])
    assert_type(await context.signal("a", Order, timeout=timedelta(days=1)), Order)
    assert_type(await context.signal("a", list[int]), list[int])
    assert_type(await context.signal("a"), Any)
    winner = await context.first(context.signal("a", int), context.sleep("b", 1))
    assert_type(winner, Step[int | None])
    context.restart(1)


async def waiting_for_mixed_steps(context: Context, order: Order) -> None:
    price, text = context.step("a", price_of, order), context.step("b", repr, order)
    assert_type(await context.all(price), tuple[Decimal])
    assert_type(await context.all(price, text), tuple[Decimal, str])
    assert_type(
        context.all(price, context.all([text]), context.sleep("c", 1)).result(),
        tuple[Decimal, list[str], None],
    )
    assert_type(await context.all(text, text, text, text, text, text, text), tuple[str, ...])
    assert_type(await context.all((text, text)), list[str])
    assert_type(await context.all(steps=[text]), list[str])


async def using_declared_signals(
    context: Context, client: Client, blocking: BlockingClient, order: Order
) -> None:
    ordered, maybe, stop = Signal[Order]("a"), Signal[Order | None]("b"), Signal[None]("c")
    assert_type(await context.signal(ordered, timeout=1), Order)
    assert_type(await context.signal(maybe), Order | None)
    await client.signal("id", ordered, order, id="a")
    await client.handle("id").signal(maybe, order)
    await client.handle("id").signal(stop)
    blocking.signal("id", stop)
    blocking.handle("id").signal(ordered, order)
    Context(signals={ordered: [order], "b": [None]})


def dependencies_in_a_test() -> None:
    assert_type(Context(dependencies=[3, OSError()]).dependencies[0].name, str)


async def batches(client: Client, context: Context) -> None:
    assert_type(embed.submit("text").result(), list[float])
    assert_type(measure.using(tenant="acme").submit("text").result(), int)
    assert_type(insert.submit(1).result(), None)
    assert_type(await (await client.submit(measure, "text")).result(), int)
    assert_type(await context.step("embed", embed, "text"), list[float])
    await embed(["a", "b"])
    measure(context, ["a"])


async def plain_functions(client: Client) -> None:
    plus(1, 2)
    plus.submit(1, 2)
    plus.using(delay=1).submit(x=1, y=2)
    await client.submit(plus, 1, 2)
    assert_type(total.submit(1, 2, 3, unit="m"), BlockingHandle[int])


def the_fixture(cluster: MemoryCluster) -> None:
    assert_type(cluster.url, str)


async def many_items(client: Client) -> None:
    assert_type(list(add.map([1], [2])), list[int])
    assert_type(next(add.map([1], [2], return_exceptions=True)), int | Exception)
    assert_type(await anext(client.map(add, [1], [2], ordered=False)), int)
    assert_type(add.submit_each([1], [2]), list[BlockingHandle[int]])


@quorate.task(ignore_result=True, retry_on=(OSError, KeyError))
def post(_context: Context, url: str) -> object:
    return url


def ignored_result() -> None:
    assert_type(post.submit("url"), BlockingHandle[None])

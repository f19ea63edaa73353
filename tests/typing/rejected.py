"""Calls that mypy must reject. Each such line ends with the error's code. It never runs."""

from __future__ import annotations

import quorate
from quorate import BlockingClient, Client, Context, task
from tests.typing.work import (
    add,
    count,
    embed,
    forward,
    measure,
    resize,
    tick,
    total,
    welcome,
)


async def submitting(client: Client) -> None:
    await client.submit(resize)  # E: call-overload
    await client.submit(resize, 3)  # E: call-overload
    await client.submit(resize, "http://a", "200")  # E: call-overload
    await client.submit(resize, "http://a", width=200)  # E: call-arg
    resize.submit("http://a", "200")  # E: arg-type
    await resize.asubmit("http://a", width=200)  # E: call-arg
    await client.submit(add, ["1"])  # E: call-overload
    await client.submit(tick, None)  # E: call-overload
    await client.submit(Context())  # E: call-overload
    resize.submission(3)  # E: arg-type
    resize.using(priorty="high")  # E: call-arg


async def submitting_by_type(client: Client) -> None:
    await client.submit("any", 1, priorty="high")  # E: call-overload
    await client.submit("any", 1, priority="urgent")  # E: call-overload
    await client.submit("any", 1, delay="5")  # E: call-overload
    await client.submit("any", data=1)  # E: call-overload
    await client.submit("any", client)  # E: call-overload
    await client.submit("any", [client])  # E: arg-type
    await client.submit("any", {"client": client})  # E: arg-type


async def controlling_the_flow(client: Client) -> None:
    await client.submit("any", unique="always")  # E: call-overload
    await client.submit("any", key_on_failure="stop")  # E: call-overload
    await client.submit("any", limits=[1])  # E: list-item
    add.using(tenant=0.5)  # E: arg-type
    await client.set_queue("q", concurrency=5)  # E: call-arg
    await client.set_queue("q", rate={"count": 1})  # E: arg-type
    await client.set_limit("openai", per="queue")  # E: arg-type


async def results(client: Client) -> None:
    handle = await client.submit(resize, "http://a")
    text: str = await handle.result()  # E: assignment
    text = handle.result()  # E: assignment
    await handle.result(seconds=60)  # E: call-arg
    many = await client.submit_many([add.submission([1])])
    text = await many[0].result()  # E: assignment
    client.tasks(state="failed")  # E: call-arg
    client.tasks(status="fialed")  # E: arg-type
    async for listed in await client.tasks():  # E: misc
        listed.clear()


def blocking(client: BlockingClient) -> None:
    client.submit(resize)  # E: call-overload
    client.submit(add, [1], queue="q")  # E: call-arg
    text: str = client.submit(resize, "http://a").result()  # E: assignment
    client.task(3)  # E: arg-type
    client.cancel()  # E: call-arg
    client.tasks(state="failed")  # E: call-arg
    client.tasks_page(status="fialed")  # E: arg-type


@task("a", timeuot=5)  # type: ignore[untyped-decorator]  # E: call-overload
def wrong_option(_context: Context) -> None: ...


@task("a", key="a")  # type: ignore[untyped-decorator]  # E: call-overload
def option_of_one_task(_context: Context) -> None: ...


def without_context(client: BlockingClient) -> None:
    client.submit(welcome, 5)  # E: call-overload
    welcome.submission()  # E: call-arg
    welcome(Context())  # E: arg-type
    count.submission({}, {})  # E: call-arg
    forward.submission()  # E: call-arg


@task("c")  # E: type-var
def result_that_cannot_be_sent(_context: Context) -> BlockingClient:
    return BlockingClient("http://a")


@task("d")  # E: type-var
async def list_that_cannot_be_sent(_context: Context) -> list[Client]:
    return []


async def calling_handlers_themselves() -> None:
    add(Context(), "12")  # E: arg-type
    await resize(Context())  # E: call-arg


async def using_steps(context: Context) -> None:
    await context.step("a", resize, 3)  # E: call-overload
    await context.step("a", chr, "1")  # E: call-overload
    await context.sleep("a", "1h")  # E: arg-type
    await context.all([resize(context, "http://a")])  # E: arg-type
    await context.all(context.sleep("a", 1), 3)  # E: call-overload
    text, _ = await context.all(context.step("a", chr, 1), context.sleep("b", 1))
    _ = text + 1  # E: operator


async def using_declared_signals(context: Context, client: Client, other: BlockingClient) -> None:
    paid = quorate.Signal[int]("paid")
    await client.signal("id", paid, "1")  # E: misc
    await client.handle("id").signal(paid, "1")  # E: misc
    await client.handle("id").signal(paid)  # E: arg-type
    other.signal("id", paid, "1")  # E: misc
    other.handle("id").signal(paid, "1")  # E: misc
    other.handle("id").signal("paid", object())  # E: call-overload
    await client.send(embed.submission("a"), paid, "1")  # E: misc
    embed.inbox("a").send(paid, "1")  # E: misc
    await context.signal(paid, str)  # E: call-overload
    len(await context.signal(paid))  # E: arg-type


def misspelling_an_export() -> None:
    quorate.Klient()  # E: attr-defined


async def batches() -> str:
    embed.submit(["a", "b"])  # E: arg-type
    await embed("a")  # E: arg-type
    quorate.batch_task(size="100")  # E: arg-type
    return measure.submit("a").result()  # E: return-value


@quorate.batch_task()  # E: arg-type
def takes_one(text: str) -> list[int]:
    return [len(text)]


@quorate.batch_task()  # E: arg-type
def returns_one(texts: list[str]) -> int:
    return len(texts)


def plain_functions() -> None:
    total.submit(1, "2")  # E: arg-type
    total.delay(1)  # E: attr-defined

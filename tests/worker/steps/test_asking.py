"""`handle.step` waits for a step from outside, and a step's name may be any text."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal

import pytest
from pydantic import BaseModel

from quorate import BlockingClient, Context, Encrypted, GiveUp, TaskEnded, TaskFailed, task
from quorate.protocol.wire.step_names import saved_name
from tests.worker.steps.trail import settle, started

pytestmark = pytest.mark.slow

NOON = datetime(2030, 1, 1, 12, tzinfo=UTC)


@dataclass
class Offer:
    price: Decimal
    until: datetime
    sizes: dict[int, str]


class Patch(BaseModel):
    name: str = ""
    city: str = ""


OFFER = Offer(Decimal("1.50"), NOON, {1: "small"})


def offer() -> Offer:
    return OFFER


def patch() -> Patch:
    return Patch(name="Ann")


@task("asking.child")
def child() -> Patch:
    return patch()


def test_a_result_has_the_type_that_the_caller_names(quorate_cluster):
    @task("typed")
    async def typed(context: Context) -> None:
        await context.step("annotated", offer)
        await context.step("bare", lambda: OFFER)
        await context.step("unset", patch)
        await context.step("child", child)
        await context.step("alike", lambda: {"$types": 1})
        await context.step("large", lambda: "x" * 2_000_000)
        await context.step("live", object)
        await context.signal("never")

    handle = started(quorate_cluster, typed, child)
    quorate_cluster.stop_workers()

    assert handle.step("annotated", Offer) == handle.step("bare", Offer) == OFFER
    assert handle.step("bare")["price"] == handle.step("annotated")["price"] == "1.50"
    for name in ("unset", "child"):
        assert handle.step(name, Patch).model_fields_set == {"name"}
    assert handle.step("alike") == {"$types": 1}
    assert len(handle.step("large", str)) == 2_000_000
    with pytest.raises(TypeError, match="'live#1' was not saved"):
        handle.step("live")
    with pytest.raises(TypeError, match="'large#1' has completed, but the result must be"):
        handle.step("large", int)
    with pytest.raises(TypeError, match="write timeout="):
        handle.step("large", 30)


def test_an_encrypted_result_is_decrypted(quorate_cluster, monkeypatch):
    monkeypatch.setenv("QUORATE_ENCRYPTION_KEYS", f"a:{'1' * 64}")

    def pin() -> Encrypted[int]:
        return 4711

    @task("secret")
    async def secret(context: Context) -> None:
        await context.step("typed", pin)
        await context.step("bare", lambda: OFFER)

    handle = started(quorate_cluster, secret)

    assert all("$encrypted" in step["result"] for step in handle.steps())
    assert handle.step("typed", Encrypted[int]) == handle.step("typed", int) == 4711
    assert handle.step("bare", Offer) == OFFER


def test_newer_results_are_found_through_restarts(quorate_cluster):
    @task("counting")
    async def counting(context: Context) -> None:
        await context.step("count", int, await context.signal("next"))
        await context.step("count", int, await context.signal("next"))
        await context.signal("restart")
        context.restart()

    handle = started(quorate_cluster, counting)
    with pytest.raises(TimeoutError, match="has no result of the step 'count' after 0 seconds"):
        handle.step("count", timeout=0)
    handle.signal("next", 1)
    assert handle.step("count") == handle.step("count") == 1
    with pytest.raises(TimeoutError, match="no newer result"):
        handle.step("count", newer=True, timeout=0)
    handle.signal("next", 2)
    assert handle.step("count", newer=True) == 2
    handle.signal("restart")
    handle.signal("next", 3)
    assert handle.step("count", newer=True) == 3


@pytest.mark.parametrize("fails", [False, True])
def test_it_raises_if_the_workflow_ends_without_the_step(quorate_cluster, fails):
    @task("short")
    async def short(context: Context) -> None:
        await context.step("first", int)
        if fails:
            await context.step("link", _refuse)

    quorate_cluster.serve(short)
    handle = short.submit()

    with pytest.raises(TaskFailed if fails else TaskEnded, match="no bank" if fails else "'link'"):
        handle.step("link")
    assert handle.step("first") == 0


def _refuse():
    raise GiveUp("no bank")


NAMES = ["https://example.com/a?b=%3A#c", NOON.isoformat(), "signal:go#1", "x" * 300, "x" * 301]


def test_any_text_is_a_name(quorate_cluster, command_line):
    @task("crawl")
    async def crawl(context: Context) -> list[int]:
        async def visit(name):
            with context.scope(name):
                await context.step("child", child)
            return await context.step(name, len, name)

        return await asyncio.gather(*map(visit, NAMES))

    quorate_cluster.serve(crawl, child)
    handle = crawl.submit()

    assert handle.result(timeout=30) == [handle.step(name) for name in NAMES] == [*map(len, NAMES)]
    assert handle.step(f"{NAMES[0]}/child", Patch) == patch()
    printed = command_line.run("step", handle.id, NAMES[0], "--url", quorate_cluster.url)
    assert printed.stdout == f"{len(NAMES[0])}\n"


@pytest.mark.parametrize(
    ("name", "saved"),
    [
        ("50% off/é", "50% off/é"),
        ("x" * 200, "x" * 200),
        ("a:b#c%", "a%3Ab%23c%25"),
        ("x" * 201, "x" * 167 + "~12bf1cc881648017342067435dc826c6"),
    ],
)
def test_the_saved_forms_of_names_never_change(name, saved):
    assert saved_name(name) == saved


def test_a_step_with_an_escaped_name_can_be_renamed(quorate_cluster):
    @task("renamed")
    async def before(context: Context) -> int:
        number = await context.step("a:1", int, 1)
        await context.signal("go")
        return number

    @task("renamed", renamed_steps={"a:1": "b:1"})
    async def after(context: Context) -> int:
        number = await context.step("b:1", lambda _number: 2, 1)
        await context.signal("go")
        return number

    handle = started(quorate_cluster, before)
    quorate_cluster.stop_workers()
    quorate_cluster.serve(after)
    handle.signal("go")
    settle(quorate_cluster)

    assert BlockingClient().task(handle.id)["result"] == 1

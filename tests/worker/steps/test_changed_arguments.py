"""A workflow does not go on with a change that a step has made to its arguments."""

from __future__ import annotations

import asyncio
import threading
from copy import deepcopy
from dataclasses import dataclass, field
from functools import partial
from types import SimpleNamespace

import pytest
from pydantic import BaseModel

from quorate import GiveUp, StepFailed, resource, task
from tests.worker.steps.trail import begun_by_0_9_0, settle, started, statuses

pytestmark = pytest.mark.slow


@dataclass
class Order:
    total: float = 1.0
    items: list = field(default_factory=list)


class Invoice(BaseModel):
    total: float = 1.0


@dataclass
class Client:
    connection: object = field(default_factory=threading.Lock)
    requests: list = field(default_factory=list)


@dataclass
class Api:
    token: str = field(default="", compare=False)


def fill(items) -> None:
    items.append(1)


def discount(order) -> None:
    order.total = 0.5


def discounted(order: Order) -> Order:
    order.total /= 2
    return order


def in_lambda(context):
    items = []
    return context.step("change", lambda: fill(items))


def in_variable(context):
    count = 0

    def add():
        nonlocal count
        count += 1

    return context.step("change", add)


def cycle():
    items = []
    items.append(items)
    return items


async def fill_later(items) -> None:
    await asyncio.sleep(0)
    await asyncio.to_thread(fill, items)


def changing(function, make, wrap=lambda value: value):
    async def change(context):
        value = make()
        await context.step("change", function, wrap(value))

    return change


def keeping(make_step):
    async def change(context):
        items = []
        await make_step(context, items)

    return change


def beside_another(context, items):
    return context.all(context.step("change", fill, items), context.step("other", int))


def in_branches(context, items):
    return asyncio.gather(context.step("change", fill, items), context.sleep("pause", 60))


def in_generator(context):
    items = []
    return context.all(context.step("change", lambda: fill(items)) for _ in "ab")


def in_helper(context):
    items = []

    def send():
        fill(items)

    return context.step("change", lambda: send() or 1)


async def in_result(context):
    items = await context.step("list", list)
    await context.step("change", fill, items)


async def without_result(context):
    order = Order()
    await context.step("change", discounted, order)


async def without_results(context):
    orders = [Order(), Order()]
    await context.all(context.step("change", discounted, order) for order in orders)


CHANGES = {
    "list": changing(fill, list),
    "dict": changing(lambda tags: tags.update(a=2), lambda: {"a": 1}),
    "set": changing(lambda tags: tags.add(1), set),
    "float of a dataclass": changing(discount, Order),
    "model": changing(discount, Invoice),
    "long list": changing(fill, lambda: [0] * 500),
    "item of a long list": changing(
        lambda orders: discount(orders[5]), lambda: [Order() for _ in range(500)]
    ),
    "list in a new dict": changing(lambda new: fill(new["a"]), list, lambda items: {"a": items}),
    "async": changing(fill_later, list),
    "list in a tuple": changing(lambda pair: fill(pair[1]), lambda: (1, [])),
    "keyword": keeping(lambda context, items: context.step("change", fill, items=items)),
    "partial": keeping(lambda context, items: context.step("change", partial(fill, items))),
    "lambda": in_lambda,
    "variable": in_variable,
    "generator": in_generator,
    "helper": in_helper,
    "method": keeping(lambda context, items: context.step("change", items.append, 1)),
    "result of a step": in_result,
    "dropped result": without_result,
    "dropped results": without_results,
    "cycle": changing(fill, cycle),
    "group": keeping(beside_another),
    "branches": keeping(in_branches),
}


def flow_of(make, **options):
    @task("flow", **options)
    async def flow(context):
        await make(context)
        await context.step("next", int)

    return flow


@pytest.mark.parametrize("form", CHANGES)
def test_a_change_fails_the_task_once_the_result_is_saved(quorate_cluster, form):
    handle = started(quorate_cluster, flow_of(CHANGES[form]))

    assert "the step 'change' has changed the handler's" in handle.task()["error"]
    assert (statuses(handle)["change#1"], "next#1" in statuses(handle)) == ("completed", False)


@pytest.mark.parametrize("options", [{}, {"match_steps": "inputs"}])
def test_a_resume_does_not_repeat_the_step(quorate_cluster, options):
    calls = []

    def charge(items):
        calls.append("charge")
        fill(items)
        return items  # The handler drops it.

    @task("flow", **options)
    def flow(context):
        items = []
        context.step("charge", charge, items).result()
        return items

    handle = started(quorate_cluster, flow)
    assert handle.status() == "failed"
    handle.resume()

    assert (handle.result(timeout=30), calls) == ([], ["charge"])


def test_a_function_may_change_what_it_returns(quorate_cluster):
    @task("flow")
    async def flow(context):
        order = Order()
        for _ in range(2):
            order = await context.step("discount", discounted, order)
        [order] = await context.all(context.step("discount", discounted, each) for each in [order])
        step = context.step("discount", discounted, order)
        await step
        return (await step).total, context.deliveries

    assert started(quorate_cluster, flow).result(timeout=30) == [0.0625, 1]


def test_no_step_gets_the_changed_value_in_place_of_the_result(quorate_cluster):
    @task("flow")
    async def flow(context):
        order = Order()
        _result = await context.step("discount", discounted, order)
        await context.step("charge", repr, order)

    handle = started(quorate_cluster, flow)

    assert "the step 'discount' has changed" in handle.task()["error"]
    assert statuses(handle) == {"discount#1": "completed"}


def test_a_function_may_change_what_the_handler_cannot_reach(quorate_cluster):
    @task("flow")
    async def flow(context):
        order = {"items": []}
        await context.step("copy", dict.clear, dict(order))
        await context.step("deep copy", lambda copy: fill(copy["items"]), deepcopy(order))
        await context.step("keyword", fill, items=[])
        await context.step("record", lambda new: fill(new.items), Order())
        await context.step("model", discount, Invoice())
        await context.step("result", fill, await context.step("list", list))
        return order

    assert started(quorate_cluster, flow).result(timeout=30) == {"items": []}


def test_clients_and_resources_may_change(quorate_cluster):
    @resource
    def cache():
        yield []

    @task("flow")
    async def flow(context):
        client, row, known = Client(), SimpleNamespace(total=1.0), context.get(cache)
        await context.step("ask", lambda: fill(client.requests))
        api = Api()
        await context.step("log in", lambda: setattr(api, "token", "new"))
        await context.step("save", discount, row)
        await context.step("remember", known.append, 1)
        await context.step("remember", fill, known)
        await context.step("remember", lambda: fill(known))
        return context.deliveries

    assert started(quorate_cluster, flow, resources=[cache]).result(timeout=30) == 1


def test_a_branch_may_change_what_a_running_function_has_got(quorate_cluster):
    has_changed = threading.Event()

    def read(_items):
        has_changed.wait(30)

    @task("flow")
    async def flow(context):
        items = []

        async def collect():
            items.append(await context.step("find", int))
            has_changed.set()

        await asyncio.gather(context.step("read", read, items), collect())
        return items

    handle = started(quorate_cluster, flow)

    assert (handle.result(timeout=30), handle.task().get("warnings") or []) == ([0], [])


def test_a_change_keeps_no_compensation_from_running(quorate_cluster):
    def book(booked):
        fill(booked)
        raise GiveUp("full")

    @task("flow")
    async def flow(context):
        booked = []
        try:
            await context.step("book", book, booked)
        except StepFailed:
            await context.step("undo", list.clear, booked)
            await context.step("refund", int)

    handle = started(quorate_cluster, flow)

    assert statuses(handle) == {"book#1": "failed", "undo#1": "completed", "refund#1": "completed"}
    assert [text.split("'")[1] for text in handle.task()["warnings"]] == ["book", "undo"]


def test_a_workflow_of_the_last_release_goes_on_as_before(quorate_cluster):
    flow = flow_of(CHANGES["list"])
    handle = begun_by_0_9_0(flow)

    quorate_cluster.serve(flow)
    settle(quorate_cluster)

    assert handle.status() == "completed"

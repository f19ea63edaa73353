"""A step's function works on copies, so the first run sees the same data as each replay."""

from __future__ import annotations

import asyncio
import threading
from collections import Counter, defaultdict, deque
from copy import deepcopy
from dataclasses import dataclass, field
from functools import partial
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from pydantic import BaseModel, ConfigDict, PrivateAttr
from sqlalchemy import create_engine
from sqlalchemy.orm import Session

from quorate import Context, GiveUp, task
from quorate.worker.steps.plain_data import Copier
from quorate.worker.steps.running import arguments
from quorate.worker.steps.versions import NEWEST
from tests.shared_list import SharedList
from tests.worker.steps.test_changed_steps import Account, Base
from tests.worker.steps.trail import begun_earlier, started, statuses


@dataclass
class Order:
    total: float = 1.0
    items: list = field(default_factory=list)

    def empty(self):
        self.items.clear()


@dataclass(frozen=True, slots=True)
class Frozen:
    items: list


@dataclass(eq=False)
class Identified:
    items: list


class Pair(NamedTuple):
    name: str
    items: list


class Invoice(BaseModel):
    model_config = ConfigDict(extra="allow")
    total: float = 1.0
    items: list = []
    _notes: list = PrivateAttr(default_factory=list)


@dataclass
class Client:
    connection: object = field(default_factory=threading.Lock)
    requests: list = field(default_factory=list)


def fill(items) -> None:
    items.append(1)


def discount(order) -> None:
    order.total = 0.5


async def fill_later(items) -> None:
    await asyncio.to_thread(fill, items)


def apply(change, to):
    return change(to)


CHANGES = {
    "list": (list, fill),
    "async": (list, fill_later),
    "sorted": (lambda: [2, 1], list.sort),
    "dict": (dict, lambda message: message.setdefault("to", "ann") and None),
    "read of a defaultdict": (lambda: defaultdict(list), lambda lists: lists["a"] or None),
    "counter": (Counter, lambda counts: counts.update("a")),
    "set": (set, lambda tags: tags.add(1)),
    "deque": (lambda: deque([[]]), lambda lists: fill(lists[0])),
    "dataclass": (Order, discount),
    "frozen dataclass": (lambda: Frozen([]), lambda record: fill(record.items)),
    "model": (Invoice, discount),
    "extra field": (lambda: Invoice(more=[]), lambda invoice: fill(invoice.more)),
    "private field": (Invoice, lambda invoice: fill(invoice._notes)),
    "item 200": (lambda: [Order() for _ in range(500)], lambda orders: discount(orders[200])),
    "row of a table": (lambda: [{"a": 1}, {"a": 2}], lambda rows: rows[1].update(a=3)),
    "tuple": (lambda: (1, {"a": []}), lambda pair: fill(pair[1]["a"])),
    "named tuple": (lambda: Pair("a", []), lambda pair: fill(pair.items)),
}
WAYS = {
    "argument": lambda context, change, value: context.step("change", change, value),
    "keyword": lambda context, change, value: context.step("change", apply, change, to=value),
    "partial": lambda context, change, value: context.step("change", partial(change, value)),
    "variable": lambda context, change, value: context.step("change", lambda: change(value)),
    "default": lambda context, change, value: context.step("change", lambda to=value: change(to)),
}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("form", CHANGES)
def test_a_change_does_not_reach_the_handler(form, way):
    make, change = CHANGES[form]
    value = make()
    before = deepcopy(value)

    WAYS[way](Context(), change, value).result()

    assert value == before


@dataclass
class Numbers:
    last: int = 0

    def issue(self, _lines=()) -> int:
        self.last += 1
        return self.last

    __call__ = issue


@pytest.mark.parametrize(
    "call_of",
    [
        lambda numbers: (numbers.issue,),
        lambda numbers: (numbers.issue, ["a line"]),
        lambda numbers: (partial(numbers.issue),),
        lambda numbers: (apply, numbers.issue, []),
        lambda numbers: (numbers,),
    ],
    ids=["method", "beside a copy", "partial", "argument", "callable"],
)
def test_the_object_of_a_method_is_shared_and_is_no_input(quorate_cluster, call_of):
    numbers = Numbers()

    @task("flow")
    async def flow(context):
        return [await context.step("number", *call_of(numbers)) for _ in range(3)]

    assert started(quorate_cluster, flow, replay=True).result(timeout=30) == [1, 2, 3]


def test_a_method_of_a_list_is_shared_too_but_its_arguments_are_copies():
    lists, items = [], [1]

    Context().step("add", lists.append, items).result()

    assert (lists, lists[0] is items) == ([[1]], False)


@pytest.mark.parametrize(("replay", "options"), [(5, {}), (6, {"match_steps": "inputs"})])
def test_an_object_that_is_an_input_is_copied(quorate_cluster, replay, options):
    numbers = Numbers()

    @task("flow", **options)
    async def flow(context):
        return [await context.step("number", numbers.issue) for _ in range(2)]

    assert begun_earlier(quorate_cluster, flow, replay=replay).result(timeout=30) == [1, 1]


def test_methods_keep_their_steps_when_the_task_begins_to_match_by_inputs(quorate_cluster):
    calls = SharedList()

    @dataclass(frozen=True)
    class Customer:
        name: str

        def bill(self) -> None:
            calls.append(self.name)

    def version(**options):
        @task("flow", **options)
        async def flow(context):
            for name in "ab":
                await context.step("bill", Customer(name).bill)
            await context.signal("go")
            await context.step("bill", Customer("c").bill)
            await context.sleep("rest", 0)

        return flow

    handle = started(quorate_cluster, version())
    quorate_cluster.stop_workers()
    quorate_cluster.serve(version(match_steps="inputs"))
    handle.signal("go")

    assert (handle.result(timeout=30), calls) == (None, ["a", "b", "c"])


class Gateway(BaseModel):
    requests: list = []
    _connection: object = PrivateAttr(default_factory=threading.Lock)


@pytest.mark.parametrize(("replay", "requests"), [(5, []), (6, [1])])
def test_a_model_with_a_private_connection_is_shared(quorate_cluster, replay, requests):
    gateway = Gateway()

    @task("flow")
    async def flow(context):
        await context.step("ask", lambda it: fill(it.requests), gateway)
        await context.sleep("rest", 0)

    handle = begun_earlier(quorate_cluster, flow, replay=replay)

    assert (handle.status(), gateway.requests) == ("completed", requests)


@pytest.mark.parametrize("replay", [5, 6])
def test_each_task_gets_a_warning_of_a_lost_change(quorate_cluster, replay):
    @task("flow")
    def flow(context):
        context.step("discount", discount, Order()).result()

    for _ in range(2):
        warnings = begun_earlier(quorate_cluster, flow, replay=replay).task().get("warnings")
        quorate_cluster.stop_workers()

        assert ("'discount' of flow has changed its copy" in str(warnings)) == (replay == 6)


def test_copies_have_in_common_what_the_originals_have():
    items = []
    items.append(items)

    def are_same(one, other):
        return one is other["items"] is one[0]

    assert Context().step("compare", are_same, items, {"items": items}).result()


def test_a_row_that_two_tables_have_is_copied_once():
    row = {"a": 1}

    one, other, twice = Copier(frozenset(), NEWEST).copy([[row], [row], [row, row]])

    assert one[0] is other[0] is twice[0] is twice[1] is not row


def test_very_deep_data_are_copied():
    deep = inner = []
    for _ in range(10_000):
        inner.append(inner := [])

    copy = Copier(frozenset(), NEWEST).copy(deep)
    for _ in range(10_000):
        (copy,) = copy

    assert (copy, copy is inner) == ([], False)


def test_clients_and_other_objects_are_shared():
    client, row = Client(), SimpleNamespace(total=1.0)

    Context().step("ask", lambda: fill(client.requests) or discount(row)).result()

    assert (client.requests, row.total) == ([1], 0.5)


def test_a_test_with_its_own_context_shares_its_own_variables_with_the_handler():
    calls, count = [], 0

    def count_call():
        nonlocal count
        count += 1

    @task("flow")
    def flow(context):
        context.step("note", lambda: calls.append(1)).result()
        context.step("count", count_call).result()

    flow(Context())

    assert (calls, count) == ([1], 1)


@pytest.mark.parametrize(
    ("function", "value", "is_logged"),
    [
        (fill, [], True),
        (lambda record: fill(record.items), Identified([]), True),
        (lambda items: fill(items) or items, [], False),
        (lambda _record: None, [Identified([float("nan")])], False),
    ],
    ids=["changed", "without equality", "returned", "unchanged"],
)
def test_the_log_says_once_that_a_change_is_lost(caplog, function, value, is_logged):
    for _ in range(2):
        Context().step("change", function, value).result()

    assert caplog.text.count("The handler will not see that change") == is_logged


def test_a_saga_goes_on_after_a_step_that_has_changed_its_argument(quorate_cluster):
    @task("flow")
    async def flow(context):
        message = {"lines": [2, 1]}
        await context.step("send", lambda: message["lines"].sort(reverse=False))
        return await context.step("keep", dict, message), message

    handle = started(quorate_cluster, flow, replay=True)

    assert handle.result(timeout=30) == [{"lines": [2, 1]}] * 2


@pytest.mark.slow
def test_each_attempt_starts_from_the_same_values(quorate_cluster):
    has_repeated = threading.Event()

    def take_first(context, items):
        first = items.pop(0)
        if context.attempt == 1:
            raise OSError
        has_repeated.set()
        return first, context.deliveries

    @task("flow", backoff={"initial": 0.01})
    async def flow(context):
        beside = context.step("keep the run alive", lambda: has_repeated.wait(30))
        return await context.all(context.step("take", take_first, context, [1, 2]), beside)

    quorate_cluster.serve(flow)

    assert flow.submit().result(timeout=30) == [[1, 1], True]


@pytest.mark.slow
@pytest.mark.parametrize(("is_together", "status"), [(True, "failed"), (False, "completed")])
def test_only_a_group_is_refused_for_its_copies(quorate_cluster, monkeypatch, is_together, status):
    monkeypatch.setattr(arguments, "COPIES_BYTES_MAX", 20_000)

    @task("flow")
    async def flow(context):
        rows = list(range(1_000))
        steps = (context.step("count", len, rows) for _ in range(10))
        return await context.all(steps) if is_together else [await step for step in steps]

    handle = started(quorate_cluster, flow)

    assert (handle.status(), len(statuses(handle))) == (status, 10 * (not is_together))
    assert ("only its own item" in (handle.task()["error"] or "")) == is_together


@pytest.mark.slow
def test_a_row_is_refused_until_it_is_stored():
    engine = create_engine("sqlite://")
    Base.metadata.create_all(engine)
    with Session(engine) as session:
        account = Account(1)
        with pytest.raises(GiveUp, match="a row of Account that is not stored yet"):
            Context().step("create", session.add_all, [account])
        with pytest.raises(GiveUp, match="a row of Account that is not stored yet"):
            Context().step("create", account.__repr__)
        session.add(account)
        session.flush()

        assert Context().step("read", lambda: account in session).result()
    engine.dispose()

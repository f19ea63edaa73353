"""A replay stops at a step that was renamed or has other inputs, and at no step that is right."""

from __future__ import annotations

import sqlite3
import time
import uuid
from contextlib import closing
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial

import pytest
from sqlalchemy import create_engine, select
from sqlalchemy.orm import DeclarativeBase, Mapped, MappedAsDataclass, Session, mapped_column

from quorate import GiveUp, Submission, resource, task
from tests.worker.steps.flows import double
from tests.worker.steps.test_changed_code import deployed
from tests.worker.steps.test_identity import capturing
from tests.worker.steps.trail import begun_by_0_9_0, settle, started, statuses

pytestmark = pytest.mark.slow


@dataclass
class Customer:
    name: str


@dataclass
class Bank:
    session: str = "first"
    calls: list = field(default_factory=list)

    def charge(self, *values, **_named):
        self.calls.append(values)


class Opaque:
    pass


def effect(*_values, **_named):
    pass


def first_error(cluster, handler, *others):
    """A test of replays fails at once, where a worker would try 16 times."""
    return started(cluster, handler, *others, replay=True).task()["error"] or ""


def row_of(name):
    with closing(sqlite3.connect(":memory:")) as database:
        database.row_factory = sqlite3.Row
        return database.execute("select ?", [name]).fetchone()


def captured(context, value):
    return context.step("bill", lambda: effect(value, key=context.step_key))


BILLS = {
    "argument": lambda context, name: context.step("bill", effect, name),
    "keyword": lambda context, name: context.step("bill", effect, to=name),
    "partial": lambda context, name: context.step("bill", partial(effect, name)),
    "batch": lambda context, name: context.step("bill", effect, [name]),
    "row": lambda context, name: context.step("bill", effect, row_of(name)),
    "variable": captured,
    "dict in a variable": lambda context, name: captured(context, {"to": name}),
    "record in a variable": lambda context, name: captured(context, Customer(name)),
    "default": lambda context, name: context.step("bill", lambda to=name: effect(to)),
    "child": lambda context, name: context.step("bill", double, ord(name[0])),
    "submission": lambda context, name: context.step("bill", Submission("double", ord(name[0]))),
    "fresh id": lambda context, _name: context.step("bill", effect, uuid.uuid4()),
}


def billing(bill, **options):
    @task("flow", **options)
    async def flow(context):
        for name in ["ann"] if context.deliveries == 1 else ["bob"]:
            await bill(context, name)
        await context.sleep("rest", 0)

    return flow


@pytest.mark.parametrize("form", BILLS)
def test_no_item_gets_the_result_of_another(quorate_cluster, form):
    error = first_error(quorate_cluster, billing(BILLS[form]), double)

    assert "steps_changed: step 'bill#1' has other inputs" in error


def test_a_stop_bills_nobody_and_matching_by_number_ends_it(quorate_cluster):
    bank = Bank()

    def version(**options):
        @task("flow", **options)
        async def flow(context):
            await context.step("charge", bank.charge, str(context.deliveries))
            await context.signal("go")
            await context.step("ship", bank.charge, "ship")

        return flow

    handle = started(quorate_cluster, version())
    handle.signal("go")
    settle(quorate_cluster)
    assert ('match_steps="number"' in handle.task()["error"], len(bank.calls)) == (True, 1)

    deployed(quorate_cluster, version(match_steps="number"))
    handle.resume()

    assert (handle.result(timeout=30), bank.calls) == (None, [("1",), ("ship",)])


class Base(MappedAsDataclass, DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "accounts"
    id: Mapped[int] = mapped_column(primary_key=True)
    is_paid: Mapped[bool] = mapped_column(default=False)


@pytest.mark.parametrize(("condition", "stops"), [(~Account.is_paid, True), (True, False)])
def test_the_row_of_a_model_is_compared_by_its_key(quorate_cluster, tmp_path, condition, stops):
    engine = create_engine(f"sqlite:///{tmp_path}/shop")
    Base.metadata.create_all(engine)
    with Session(engine) as session, session.begin():
        session.add_all([Account(1), Account(2)])

    def bill(account):
        with Session(engine) as session, session.begin():
            session.get(Account, account.id).is_paid = True

    @task("flow")
    def flow(context):
        with Session(engine) as session:
            accounts = session.scalars(select(Account).where(condition)).all()
        for account in accounts:
            context.step("bill", bill, account).result()

    error = first_error(quorate_cluster, flow)
    engine.dispose()

    assert ("has other inputs" in error, bool(error)) == (stops, stops)


def other_effect(*_values):
    pass


BANK = Bank()
HARMLESS = {
    "time": lambda context, _: context.step("bill", effect, datetime.now(UTC), time.time()),
    "object": lambda context, _: context.step("bill", effect, Opaque(), context),
    "list of a set": lambda context, name: context.step(
        "bill", effect, ["a", "b"] if name == "ann" else ["b", "a"]
    ),
    "service": lambda context, _: context.step("bill", BANK.charge, 1),
    "new argument": lambda context, name: context.step("bill", effect, *range(ord(name[0]))),
    "renamed function": lambda context, name: context.step(
        "bill", effect if name == "ann" else other_effect, 1
    ),
    "renamed parameter": lambda context, name: context.step("bill", effect, **{name: 1}),
    "new key of a child": lambda context, name: context.step(
        "bill", Submission("double", {"number": 1} | ({} if name == "ann" else {"more": 2}))
    ),
}


@pytest.mark.parametrize("form", HARMLESS)
def test_what_names_no_other_item_goes_on(quorate_cluster, form):
    assert not first_error(quorate_cluster, billing(HARMLESS[form]), double)


def test_variables_and_resources_that_outlive_the_run_are_not_compared(quorate_cluster):
    calls, count = [], 0

    @resource
    def payments():
        yield Bank()

    def count_call():
        nonlocal count
        count += 1

    @task("flow")
    async def flow(context):
        bank = context.get(payments)
        bank.session = str(context.deliveries)
        await context.step("note", lambda: calls.append(bank.session))
        await context.step("count", count_call)

    handle = started(quorate_cluster, flow, resources=[payments], replay=True)

    assert (handle.status(), calls, count) == ("completed", ["1"], 1)


@pytest.mark.parametrize("value", [None, 7, True])
def test_a_new_resource_does_not_change_the_inputs_that_equal_its_value(quorate_cluster, value):
    @resource
    def added():
        yield value

    @task("flow")
    async def flow(context):
        await context.step("note", str, value)
        await context.signal("go")

    handle = started(quorate_cluster, flow)
    deployed(quorate_cluster, flow, resources=[added])
    handle.signal("go")
    quorate_cluster.run_until_idle()

    assert handle.status() == "completed"


def test_an_alert_of_another_error_does_not_stop_a_retry(quorate_cluster):
    def pay(context):
        raise GiveUp(f"down in run {context.deliveries}")

    @task("flow")
    async def flow(context):
        try:
            await context.step("pay", pay, context)
        except Exception as error:
            with context.compensating(False):
                await context.step("alert", effect, str(error))
            raise

    handle = started(quorate_cluster, flow)
    handle.resume()
    settle(quorate_cluster)

    assert "down in run" in handle.task()["error"]


def order(bank, make, **options):
    @task("flow", **options)
    async def flow(context):
        await make(context, bank, 7)
        await context.signal("go")

    return flow


def named(name):
    return lambda context, _bank, number: context.step(name, len, [number])


def after_deployment(cluster, old, new, *, submit=lambda flow: flow.submit()):
    handle = submit(old)
    cluster.serve(old)
    settle(cluster)
    deployed(cluster, new)
    handle.signal("go")
    settle(cluster)
    return handle


RENAMES = {
    "method": (
        lambda context, bank, order_id: context.step("pay", bank.charge, order_id, 9.9),
        lambda context, bank, order_id: context.step("charge", bank.charge, order_id, 9.9),
    ),
    "lambda": (
        lambda context, _bank, order_id: context.step("pay", lambda: BANK.charge(order_id)),
        lambda context, _bank, order_id: context.step("charge", lambda: BANK.charge(order_id)),
    ),
    "computed name": (named("pay"), named("charge")),
}


@pytest.mark.parametrize("form", RENAMES)
def test_a_renamed_step_stops_until_its_former_name_is_listed(quorate_cluster, form):
    bank, (old, new) = Bank(), RENAMES[form]
    handle = after_deployment(quorate_cluster, order(bank, old), order(bank, new))
    assert "renamed_steps={'pay': 'charge'}" in handle.task()["error"]

    deployed(quorate_cluster, order(bank, new, renamed_steps={"pay": "charge"}))
    handle.resume()

    assert (handle.result(timeout=30), "charge#1" in statuses(handle)) == (None, False)


def of_item(name):
    return lambda context, _bank, _id: context.step(f"bill {name}", effect, Opaque())


class Hotel(Bank):
    pass


OTHER_STEPS = {
    "lambda": (
        lambda context, _bank, order_id: context.step("hold", lambda: effect(order_id)),
        lambda context, _bank, order_id: context.step("ship", lambda: other_effect(order_id)),
    ),
    "text in a lambda": (
        lambda context, _bank, order_id: context.step("hello", lambda: effect(order_id, "hello")),
        lambda context, _bank, order_id: context.step("bye", lambda: effect(order_id, "bye")),
    ),
    "method of another class": (
        lambda context, _bank, order_id: context.step("flight", Bank().charge, order_id),
        lambda context, _bank, order_id: context.step("hotel", Hotel().charge, order_id),
    ),
    "function of a factory": (
        lambda context, _bank, _id: context.step("flight", capturing("flight")),
        lambda context, _bank, _id: context.step("hotel", capturing("hotel")),
    ),
    "named after its item": (of_item("ann"), of_item("bob")),
}


@pytest.mark.parametrize("form", OTHER_STEPS)
def test_the_step_after_a_removed_one_runs(quorate_cluster, form):
    old, new = (order(None, make) for make in OTHER_STEPS[form])

    assert after_deployment(quorate_cluster, old, new).status() == "completed"


@pytest.mark.parametrize(("name", "order_id", "charges"), [("charge", 7, 2), ("pay", 8, 1)])
def test_a_workflow_of_the_last_release_goes_on_as_before(quorate_cluster, name, order_id, charges):
    calls = []
    old = order(None, lambda context, *_: context.step("pay", calls.append, 7))
    new = order(None, lambda context, *_: context.step(name, calls.append, order_id))

    handle = after_deployment(quorate_cluster, old, new, submit=begun_by_0_9_0)

    assert (handle.status(), len(calls)) == ("completed", charges)

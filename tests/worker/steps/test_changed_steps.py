"""A replay stops at a step that has other inputs, and at no step that is right."""

from __future__ import annotations

import builtins
import sqlite3
import time
import uuid
from contextlib import closing
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from types import MappingProxyType

import pytest
from sqlalchemy import create_engine, select
from sqlalchemy.orm import DeclarativeBase, Mapped, MappedAsDataclass, Session, mapped_column

from quorate import Encrypted, GiveUp, Submission, resource, task
from tests.shared_list import SharedList
from tests.worker.steps.flows import double
from tests.worker.steps.test_changed_code import deployed
from tests.worker.steps.test_identity import capturing
from tests.worker.steps.trail import begun_earlier, settle, started


@dataclass
class Customer:
    name: str

    def bill(self):
        pass


@dataclass
class Bank:
    session: str = "first"
    calls: list = field(default_factory=SharedList)  # With that, it is a client, and not copied.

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


FROZEN = getattr(builtins, "frozendict", MappingProxyType)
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
    "function of a factory": lambda context, name: context.step("bill", capturing(name)),
    "frozen dict": lambda context, name: context.step("bill", effect, FROZEN({"to": name})),
    "order of a list": lambda context, name: context.step(
        "bill", effect, ["a", "b"] if name == "ann" else ["b", "a"]
    ),
    "order of arguments": lambda context, name: context.step(
        "bill", effect, *(["a", "b"] if name == "ann" else ["b", "a"])
    ),
    "new argument": lambda context, name: context.step("bill", effect, *range(ord(name[0]))),
    "fresh id": lambda context, _name: context.step("bill", effect, uuid.uuid4()),
}


def billing(bill, **options):
    @task("flow", **options)
    async def flow(context):
        for name in ["ann"] if context.deliveries == 1 else ["bob"]:
            await bill(context, name)
        await context.sleep("rest", 0)

    return flow


@pytest.mark.slow
@pytest.mark.parametrize("form", BILLS)
def test_no_item_gets_the_result_of_another(quorate_cluster, form):
    error = first_error(quorate_cluster, billing(BILLS[form]), double)

    assert "steps_changed: step 'bill#1' has other inputs" in error


def test_the_object_of_a_method_counts_if_steps_are_matched_by_inputs(quorate_cluster):
    def bill(context, name):
        return context.step("bill", Customer(name).bill)

    assert "steps_changed" in first_error(quorate_cluster, billing(bill, match_steps="inputs"))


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


@pytest.mark.slow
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
    "service": lambda context, _: context.step("bill", BANK.charge, 1),
    "lambda that becomes a function": lambda context, name: (
        captured(context, 7) if name == "ann" else context.step("bill", effect, context, value=7)
    ),
    "renamed function": lambda context, name: context.step(
        "bill", effect if name == "ann" else other_effect, 1
    ),
    "renamed parameter": lambda context, name: context.step("bill", effect, **{name: 1}),
}


@pytest.mark.slow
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


@pytest.mark.slow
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


def test_the_error_lists_the_present_inputs_without_long_texts(quorate_cluster):
    def bill(context, name):
        token = "sk_live_0123456789"  # noqa: S105 - It must not be shown.
        return context.step("bill", effect, context, name, 7, [1, 2], token=token)

    error = first_error(quorate_cluster, billing(bill))

    assert "they are now ('bob', 7, <list of 2>, token='sk_l…')" in error


@pytest.mark.slow
def test_the_error_shows_no_value_of_a_run_with_a_secret(quorate_cluster):
    @task("flow")
    async def flow(context, pin: Encrypted[int]):
        await context.step("bill", effect, pin + context.deliveries)

    quorate_cluster.serve(flow, replay=True)
    handle = flow.submit(4_000)
    settle(quorate_cluster)

    assert "they are now (<int>)" in handle.task()["error"]


def keyed_between_steps(bank, is_up):
    def charge(key):
        bank.add(key)
        if not is_up:
            raise GiveUp("500")

    @task("flow")
    async def flow(context):
        await context.step("charge", charge, str(uuid.uuid4()))

    return flow


@pytest.mark.slow
def test_a_step_that_has_failed_does_not_run_with_other_inputs_after_a_resume(quorate_cluster):
    keys, is_up = set(), []
    handle = started(quorate_cluster, keyed_between_steps(keys, is_up))
    is_up.append(True)

    handle.resume()
    settle(quorate_cluster)
    assert ("has other inputs" in handle.task()["error"], len(keys)) == (True, 1)

    assert "--from 'charge' --new-keys" in handle.task()["error"]
    handle.resume(from_step="charge", keep_keys=False)
    assert (handle.result(timeout=30), len(keys)) == (None, 2)


@pytest.mark.slow
@pytest.mark.parametrize("replay", [3, 4])
def test_an_older_workflow_only_gets_a_warning_for_other_inputs(quorate_cluster, replay):
    @task("flow")
    async def flow(context):
        await context.step("bill", effect, context.deliveries)
        await context.step("pause", double, 1)

    ended = begun_earlier(quorate_cluster, flow, double, replay=replay).task()

    assert (ended["status"], "other inputs" in ended["warnings"][0]) == ("completed", True)

"""No step gets the outcome of a removed one of its name, or of the same method of another item."""

from __future__ import annotations

import uuid
from dataclasses import dataclass
from functools import partial

import pytest

from quorate import Client, Signal, task
from quorate.node.checking.local_run import Program
from quorate.node.checking.survey import Survey
from tests.node.checking.checks import all_but_notes
from tests.worker.steps.test_changed_code import deployed
from tests.worker.steps.trail import begun_by_0_9_0, settle, started

pytestmark = pytest.mark.slow

OK = Signal[None]("ok")
done = []


@pytest.fixture(autouse=True)
def _nothing_done():
    done.clear()


def welcome():
    done.append("welcome")


def invoice():
    done.append("invoice")


STATEMENTS = {
    "welcome": lambda context: context.step("mail", lambda: done.append("welcome")),
    "invoice": lambda context: context.step("mail", lambda: done.append("invoice")),
    "def-welcome": lambda context: context.step("mail", welcome),
    "def-invoice": lambda context: context.step("mail", invoice),
    "nap": lambda context: context.sleep("wait", 0),
    "month": lambda context: context.sleep("wait", 30 * 86_400),
    "rest": lambda context: context.sleep("rest", 0),
    "ok": lambda context: context.signal("ok"),
    "declared": lambda context: context.signal(OK),
    "go": lambda context: context.signal("go"),
    "pack": lambda context: context.step("pack", done.append, "pack"),
    "pay": lambda context: context.step("pay", done.append, "pay"),
}


def program(text, **options):
    """A word with a minus stands behind a patch, which has removed it."""

    @task("flow", **options)
    async def flow(context):
        for word in text.split():
            if not (word.startswith("-") and await context.patched("removed")):
                await STATEMENTS[word.removeprefix("-")](context)

    return flow


def after_change(cluster, old, new, *, submit=lambda flow: flow.submit(), **options):
    """Run the *old* code as far as it gets with one `ok`, and then the *new* code with a `go`."""
    handle = submit(program(old))
    cluster.serve(program(old))
    handle.signal("ok")
    settle(cluster)
    cluster.stop_workers()
    handle.wake()
    handle.signal("go")
    cluster.serve(program(new, **options))
    settle(cluster)
    return handle


@pytest.mark.parametrize(
    "old",
    [
        "welcome go invoice",
        "def-welcome go def-invoice",
        "invoice go invoice",
        "nap go month pay",
        "nap pack month pay",
        "ok pack go ok pay",
        "declared pack go declared pay",
        "welcome invoice go",
    ],
)
def test_a_step_does_not_get_the_outcome_of_a_removed_one(quorate_cluster, old):
    handle = after_change(quorate_cluster, old, old.partition(" ")[2])

    assert "steps_changed" in handle.task()["error"]
    assert "context.patched" in handle.task()["error"]
    assert "pay" not in done


def test_a_step_does_not_run_again_after_one_of_its_name_is_added(quorate_cluster):
    handle = after_change(quorate_cluster, "invoice go", "welcome invoice go")

    assert ("steps_changed" in handle.task()["error"], done) == (True, ["invoice"])


def test_the_advised_patch_lets_a_stopped_workflow_go_on(quorate_cluster):
    handle = after_change(quorate_cluster, "welcome go invoice", "go invoice")

    deployed(quorate_cluster, program("-welcome go invoice"))
    handle.resume()

    assert (handle.result(timeout=30), done) == (None, ["welcome", "invoice"])


@pytest.mark.parametrize(
    ("old", "new", "effects"),
    [
        ("welcome go pay", "go pay", "welcome pay"),
        ("welcome go invoice", "welcome go", "welcome"),
        ("pack pay go", "pay pack go", "pack pay"),
        ("ok pack go", "pack ok go", "pack"),
        ("pay go", "pack rest pay go", "pay pack"),
        ("ok go", "pack rest ok go", "pack"),
        ("pack go ok pay", "go ok pay", "pack pay"),
    ],
)
def test_other_changes_go_on(quorate_cluster, old, new, effects):
    handle = after_change(quorate_cluster, old, new)

    assert (handle.status(), done) == ("completed", effects.split())


@pytest.mark.parametrize("options", [{"submit": begun_by_0_9_0}, {"match_steps": "number"}])
def test_an_older_workflow_and_matching_by_number_take_the_saved_outcome(quorate_cluster, options):
    handle = after_change(quorate_cluster, "pay go", "go pay", **options)

    assert (handle.status(), done) == ("completed", ["pay"])


def test_items_with_names_of_their_own_may_come_in_any_order(quorate_cluster):
    @task("flow")
    async def flow(context):
        for item in {1: "abcd", 2: "abcd", 3: "bcad"}.get(context.deliveries, "dcba"):
            await context.step(f"charge {item}", done.append, item)
            await context.sleep("rest", 1)

    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(10)

    assert (handle.status(), sorted(done)) == ("completed", list("abcd"))


@pytest.mark.parametrize("removed", ["step", "sleep", "signal", None])
async def test_the_check_reports_a_removed_step_whose_name_comes_later(quorate_cluster, removed):
    async def flow(context):
        if removed != "step":
            await context.step("mail", welcome)
        if removed != "sleep":
            await context.sleep("wait", 0)
        if removed != "signal":
            await context.signal("ok")
        await context.signal("go")

    @task("flow")
    async def old(context):
        await context.step("audit", int)
        await context.step("mail", welcome)
        await context.sleep("wait", 0)
        await context.signal("ok")
        await context.signal("go")

    async with Client() as client:
        quorate_cluster.serve(old)
        await (await client.submit(old)).signal("ok")
        settle(quorate_cluster)
        survey = Survey(client, Program({"flow": task("flow")(flow)}), modules={})
        await survey.run()

    problems = [group.text.partition(" '")[0] for group in all_but_notes(survey)]
    assert problems == [f"passes by the saved {removed}"] * bool(removed)


class Plain:
    def __init__(self, name):
        self.name = name

    def charge(self) -> None:
        done.append(self.name)


@dataclass
class Record:
    name: str
    charge = Plain.charge


class Numbered:
    __slots__ = ("customer_id",)

    def __init__(self, name):
        self.customer_id = ord(name)

    def charge(self) -> None:
        done.append(chr(self.customer_id))


def billing(kind, later, form=lambda customer: (customer.charge,)):
    @task("flow")
    async def flow(context):
        for _, customer in enumerate(map(kind, "abc" if context.deliveries == 1 else later)):
            await context.step("charge", *form(customer))
            await context.sleep("rest", 1)

    return flow


@pytest.mark.parametrize(
    "flow",
    [
        billing(Plain, "bac"),
        billing(Record, "bc"),
        billing(Numbered, "b"),
        billing(Plain, "bc", lambda customer: (partial(customer.charge),)),
        billing(Plain, "bc", lambda customer: (Plain.charge, customer)),
        billing(str, "bc", lambda name: (Plain(name).charge,)),
        billing(lambda name: {"name": name}, "bac", lambda row: (Plain(**row).charge,)),
    ],
    ids=["swapped", "record", "slots", "partial", "argument", "made from it", "made from a row"],
)
def test_no_item_gets_the_result_of_the_same_method_of_another(quorate_cluster, flow):
    handle = started(quorate_cluster, flow)
    quorate_cluster.advance(5)

    assert ("steps_changed" in handle.task()["error"], done) == (True, ["a"])


class Service:
    def __init__(self, session):
        self.session, self.calls = session, 0

    def send(self) -> None:
        self.calls += 1
        done.append(self.calls)

    def log_in(self) -> None:
        self.session = uuid.uuid4().hex


def test_the_state_of_a_service_may_differ_between_runs(quorate_cluster):
    lasting = [Service("mail"), Service("text")]

    @task("flow")
    async def flow(context):
        fresh = Service(uuid.uuid4().hex)
        for service in [Service("mail"), Service("text")]:
            await context.step("log in", service.log_in)
            await context.step("send", service.send)
            await context.step("send", fresh.send)
            await context.step("send", Service(uuid.uuid4().hex).send)
        for service in lasting * 2:
            await context.step("send", service.send)

    handle = started(quorate_cluster, flow, replay=True)

    assert (handle.status(), handle.task()["warnings"], len(done)) == ("completed", [], 10)

"""New code meets a failed workflow: what its retry does, and what a check says before."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from types import SimpleNamespace

import pytest

from quorate import Client, GiveUp, StepFailed, task
from quorate.cli.checking.local_run import Program
from quorate.cli.checking.survey import Survey
from quorate.client.read_only import read_only
from tests.cli.checking.checks import all_but_notes
from tests.worker.steps.test_added_fields import Item, Longer, Model
from tests.worker.steps.test_changed_code import answers, deployed
from tests.worker.steps.trail import settle, started

pytestmark = pytest.mark.slow


async def problems(*handlers):
    async with Client() as client:
        program = Program({each.name: each for each in handlers})
        survey = Survey(client, program, modules={}, with_failed=True)
        with read_only("this is a check"):
            await survey.run()
    return {each.kind: each.text for each in all_but_notes(survey)}


def billing(charged, mode, *, kind=Item, first="EUR", step="bill", type_="bill", fails=False):
    def mail():
        if fails:
            raise GiveUp("no address")

    async def bill(context, item):
        await context.step("charge", lambda: charged.append(item.name))
        await context.step("mail", mail)

    bill.__annotations__["item"] = kind
    children = {name: task(name)(bill) for name in ("bill", type_)}

    @task("month", match_steps=mode)
    async def month(context):
        items = kind(name="a", currency=first), kind(name="b")
        await context.all(context.step(step, children[type_], each) for each in items)

    return month, *children.values()


@pytest.mark.parametrize(("mode", "change", "problem", "charges", "completed"), [
    (None, {"kind": Longer}, None, "ab", 2),
    (None, {"kind": Model}, None, "ab", 2),
    ("inputs", {"kind": Longer}, None, "ab", 2),
    ("number", {}, None, "ab", 2),
    ("number", {"kind": Longer}, None, "ab", 2),
    (None, {"kind": Longer, "first": "USD"}, "stops", "ab", 1),
    (None, {"type_": "invoice"}, "stops", "ab", 0),
    (None, {"step": "invoice"}, "stops", "ab", 0),
    ("inputs", {"first": "USD"}, "repeats", "aab", 2),
])  # fmt: skip
async def test_a_retry_does_with_changed_children_what_the_check_has_said(
    quorate_cluster, mode, change, problem, charges, completed
):
    charged = []
    handle = started(quorate_cluster, *billing(charged, mode, fails=True))
    deployed(quorate_cluster, *(new := billing(charged, mode, **change)))
    found = await problems(*new)

    handle.retry()
    settle(quorate_cluster)

    children = [each["status"] for each in handle.steps() if each["kind"] == "task"]
    assert ("".join(sorted(charged)), children.count("completed")) == (charges, completed)
    assert problem in found if problem else not found


@pytest.mark.parametrize("error", [GiveUp, ConnectionError])
def test_a_patch_after_a_child_that_has_outlasted_a_failure_is_true(quorate_cluster, error):
    world = SimpleNamespace(is_mended=False)

    def confirm():
        if not world.is_mended:
            raise error("down")

    @task("child")
    async def child(context):
        with suppress(asyncio.CancelledError):
            await context.signal("never")

    @task("flow", max_attempts=1)
    async def flow(context):
        async def pay():
            await context.step("child", child)
            await context.patched("instant")

        async def confirm_later():
            await context.signal("go")
            await context.step("confirm", confirm)

        await asyncio.gather(pay(), confirm_later())

    handle = started(quorate_cluster, flow, child)
    handle.signal("go")
    settle(quorate_cluster)
    world.is_mended = True

    handle.retry()
    settle(quorate_cluster)

    assert (handle.status(), answers(handle)) == ("completed", {"patch:instant": True})


def dunning(change):
    @task("flow", max_attempts=1)
    async def flow(context):
        if change == "step" or (change == "patch" and await context.patched("tax")):
            await context.step("tax", int)
        try:
            await context.step("charge", int, "declined")
        except StepFailed:
            await context.step("remind", int)
            await context.signal("paid")

    return flow


async def test_the_check_advises_a_patch_for_a_step_before_a_fallback(quorate_cluster):
    started(quorate_cluster, dunning(None))

    (text,) = (await problems(dunning("step"))).values()

    assert ("context.patched" in text, "'tax'" in text, "retry" in text) == (True, True, False)
    assert not await problems(dunning("patch"))

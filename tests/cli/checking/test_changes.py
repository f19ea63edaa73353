"""For each kind of change, `quorate check` says what a real worker with the new code then does."""

from collections import Counter

import pytest

from quorate import Client
from quorate.cli.checking import findings
from tests.cli.checking.checks import SOURCE, all_but_notes, checked, edited, loaded
from tests.intervals import DECADE

pytestmark = pytest.mark.slow

# Orders stop at these stages, in the order of the code.
BEGUN = ("backoff", "sleeping", "child", "approval", "approved", "last")
ORDERS = ("fresh", *BEGUN, "compensating")
CHARGED, APPROVED, MAILS = BEGUN[1:], ("approved", "last"), ("delayed", "scheduled")
APPROVAL = {"manager": "kim", "is_urgent": True}
NEW_APPROVAL = {**APPROVAL, "is_pressing": True, "level": 1}  # It fits each version of `Approval`.

RESERVE = '        await context.step("reserve", cause, stage, "reserve")\n'
COOL_OFF = '    await context.sleep("cool-off", HOUR * (stage == "sleeping"))\n'
APPROVE = '    approval = await context.signal("approved", Approval)\n'
SHIP = '    await context.step("ship", cause, stage, "ship")\n'
RELEASE = '        await context.step("release", cause, stage, "release")\n'
AUDIT = '    await context.step("audit", cause, stage, "audit")\n'
PATCH = f'    if await context.patched("audit"):\n    {AUDIT}'
ORDER = '@task("order", '
MAIL = "def mail(to: str, letter: Letter"
TEXT = "    text: str\n"


def change(*edits, **harms):
    """The new source, and the stages at which each kind of harm is done."""
    return edited(*edits), {stage: kind for kind, stages in harms.items() for stage in stages}


CHANGES = {
    "nothing": change(),
    # Task types and parameters.
    "add a parameter with a default": change(MAIL, f"{MAIL}, copy: bool = False"),
    "add a required parameter": change(MAIL, f"{MAIL}, copy: bool", misfit=MAILS),
    "rename a parameter": change("to: str", "address: str", "(to,", "(address,", misfit=MAILS),
    "rename a type": change('"mail")\ndef', '"letters")\ndef', no_handler=MAILS),
    "rename a type, with its former name": change(
        '"mail")\ndef', '"letters", former_names=["mail"])\ndef'
    ),
    "rename a workflow's type": change(ORDER, '@task("sale", ', no_handler=ORDERS),
    "rename a child's type, with its former name": change(
        '@task("pack")', '@task("wrap", former_names=["pack"])'
    ),
    # Fields.
    "add a field with a default": change(TEXT, f"{TEXT}    pages: int = 1\n"),
    "add a required field": change(TEXT, f"{TEXT}    pages: int\n", misfit=MAILS),
    "change a field's type": change("text: str", "text: list[int]", misfit=MAILS),
    "rename a nested field": change("is_signed", "has_signature", misfit=MAILS),
    "rename a field of a workflow's data": change("needs_review", "review", misfit=ORDERS),
    "rename a field of a result": change("is_paid", "paid", dropped_field=CHARGED),
    "rename a field of a signal": change("is_urgent", "is_pressing", dropped_field=APPROVED),
    "add a required field to a result": change(
        "number: int\n", "number: int\n    cents: int\n", "(7, True)", "(7, 1, True)", stops=CHARGED
    ),
    "add a required field to a signal": change(
        "manager: str\n", "manager: str\n    level: int\n", misfit=APPROVED
    ),
    "change a child's result type": change(
        "-> int:", "-> list[str]:", "return 3", "return []", stops=("approval", *APPROVED)
    ),
    # Steps.
    "add a last step": change(SHIP, SHIP + AUDIT),
    "insert a step": change(COOL_OFF, AUDIT + COOL_OFF, stops=CHARGED),
    "insert a step before a signal": change(
        APPROVE, AUDIT + APPROVE, late_step=["approval"], stops=["last"]
    ),
    "insert a step with a patch": change(COOL_OFF, PATCH + COOL_OFF),
    "insert a step before a signal, with a patch": change(APPROVE, PATCH + APPROVE),
    "insert a sleep": change(
        COOL_OFF, f'    await context.sleep("pause", 1)\n{COOL_OFF}', stops=CHARGED
    ),
    "remove a step": change(RESERVE, "", stops=(*BEGUN, "compensating")),
    "remove a step, and list its name": change(
        RESERVE, "", ORDER, ORDER + 'renamed_steps={"reserve": None}, '
    ),
    "remove a sleep": change(COOL_OFF, "", stops=CHARGED),
    "rename a step": change(
        'step("charge"', 'step("pay"', stops=(*CHARGED, "backoff", "compensating")
    ),
    "rename a step, with its former name": change(
        'step("charge"', 'step("pay"', ORDER, ORDER + 'renamed_steps={"charge": "pay"}, '
    ),
    "rename a child's step": change('step("pack"', 'step("wrap"', stops=BEGUN[2:]),
    "rename a sleep": change('"cool-off"', '"pause"', stops=CHARGED),
    "change a step's arguments": change(
        'stage, "reserve")', 'stage, "hold")', stops=(*BEGUN, "compensating")
    ),
    "change a sleep's duration": change('HOUR * (stage == "sleeping")', "60"),
    "turn a function into a child": change(
        'cause, stage, "reserve")', "pack, stage + '!')", stops=(*BEGUN, "compensating")
    ),
    "reverse a loop": change('("ann", "bob")', '("bob", "ann")', stops=["last"]),
    "lengthen a loop": change('("ann", "bob")', '("ann", "bob", "eve")', stops=["last"]),
    "rename a signal": change('"approved"', '"accepted"', other_wait=["approval"], stops=["last"]),
    "remove a compensation": change(RELEASE, "", stops=["compensating"]),
    "raise between steps": change(
        COOL_OFF, f'    assert stage in ("fresh", "backoff")\n{COOL_OFF}', stops=CHARGED
    ),
}  # fmt: skip
IN_GATE = {"nothing", "insert a step before a signal", "rename a field of a result"}


async def bring_to_stages(cluster, client, old):
    """Run the *old* code, and stop its worker. Returns the ids of the tasks, by stage."""
    cluster.serve(old)
    ids = {}
    for stage in ORDERS[1:]:
        ids[stage] = (await client.submit(old.fulfil, old.Order(stage, True))).id
    await client.signal(ids["last"], "approved", APPROVAL)
    cluster.advance(1)
    (worker,) = await client.workers()
    await client.drain(worker["id"])
    await client.signal(ids["approved"], "approved", APPROVAL)
    ids["fresh"] = (await client.submit(old.fulfil, old.Order("fresh", True))).id
    letter = old.Letter("hello", [old.Attachment(True)])
    ids["delayed"] = (await client.submit(old.mail.using(delay=60), "delayed", letter)).id
    await client.put_schedule("scheduled", old.mail.submission("scheduled", letter), every=DECADE)
    return ids


async def deploy(cluster, client, new, ids):
    """Run the *new* code, and send each order the signal that the old code waited for."""
    new.world.is_deployed = True
    cluster.serve(new)
    ids["scheduled"] = (await client.run_schedule("scheduled"))["id"]
    for _ in range(6):
        for stage in ORDERS:
            task = await client.task(ids[stage])
            waits = [each[7:-2] for each in task["blocked_on"] if each.startswith("signal:")]
            if waits == ["approved"] or (waits and stage not in ("approval", "last")):
                await client.signal(ids[stage], waits[0], NEW_APPROVAL)
        cluster.advance(new.HOUR + 1)


async def observed(client, task_id, before, effects, order):
    """The harm done to a task, judged only by its end and its effects.

    *before* has what the task had saved or waited for, and *order* the steps of a new order.
    """
    task = await client.task(task_id)
    if task["status"] == "pending":
        return "no_handler"
    if task["status"] in ("failed", "retrying"):
        is_misfit = any(each in task["error"] for each in ("mail: ", "order: ", "InvalidSignal"))
        return "misfit" if is_misfit else "stops"
    if task["status"] == "blocked":
        return "other_wait"
    if max(Counter(effects).values()) > 1:
        return "repeats"
    new = [e["name"] for e in await client.steps(task_id) if e["name"] not in before]
    first = next((name for name in new if ":" not in name), None)
    if first in order and before:
        # It comes before the place that the workflow had reached, or that place is gone.
        place = order.index(before[-1]) if before[-1] in order else len(order)
        if order.index(first) < place:
            return "late_step"
    return None if task["result"] else "dropped_field"


async def reached(client, task_id):
    task = await client.task(task_id)
    steps = await client.steps(task_id) if task["step_counts"] else []
    return [*(each["name"] for each in steps if each["kind"] != "signal"), *task["blocked_on"]]


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=() if name in IN_GATE else pytest.mark.long) for name in CHANGES],
)
async def test_the_check_agrees_with_the_deployment(name, quorate_cluster, monkeypatch):
    source, harms = CHANGES[name]
    monkeypatch.setattr(findings, "EXAMPLES_MAX", 100)
    async with Client() as client:
        old = loaded(SOURCE, monkeypatch)
        ids = await bring_to_stages(quorate_cluster, client, old)
        before = {stage: await reached(client, each) for stage, each in ids.items()}
        stages = {each: stage for stage, each in ids.items()} | {"scheduled": "scheduled"}
        new = loaded(source, monkeypatch)

        groups = all_but_notes(await checked(client, new))
        effects_of_check = list(new.world.effects)
        await deploy(quorate_cluster, client, new, ids)

        order = [each["name"] for each in await client.steps(ids["fresh"])]
        if "charge" in new.fulfil.renamed_steps:
            before["backoff"] = ["reserve#1", "charge#1", "pay#1"]
        seen = {}
        for stage, each in ids.items():
            effects = [e for e in old.world.effects + new.world.effects if e[0] == stage]
            seen[stage] = await observed(client, each, before.get(stage, []), effects, order)
    said = {(stages[each], group.kind) for group in groups for each in group.examples}
    assert said == set(harms.items())
    assert {stage: kind for stage, kind in seen.items() if kind} == harms
    assert not effects_of_check

"""Workflows with children, branches, cleanup and patches, for released and current workers.

They cause effects like `workflows_of_0_3_0.py`, and pause in the middle of their structure.
Do not change their steps: `tests/fixtures` has instances that a release began.
"""

import asyncio

from quorate import Context, GiveUp, StepFailed, task
from tests.upgrade.workflows_of_0_3_0 import cause, charge_at_second_try

PAUSES = 7  # In a rolling upgrade, the last of them ends on a current worker, under the new rules.
# The status and the effects of each tree since version 3 of the replay.
TREES = {
    "family": ("completed", "open-0 open-1 open-2 close-2 close-1 close-0"),
    "retried_parent": ("completed", "reserve decline charge"),
    "trip": ("failed", "reserve refuse release"),
    "cleaning_up": ("completed", "refuse destroy report"),
    "locking": ("completed", "lock unlock"),
    "new_path": ("completed", "new-bank receipt"),
    "old_path": ("completed", "old-bank receipt"),
}


async def pause(context):
    for _ in range(PAUSES):
        await context.signal("go")


def refuse(name, effect):
    raise GiveUp(cause(name, effect))


@task("member")
async def member(context: Context, name: str, level: int):
    await context.step("open", cause, name, f"open-{level}")
    await (context.step("child", member, name, level + 1) if level < 2 else pause(context))
    await context.step("close", cause, name, f"close-{level}")


@task("family")
async def family(context: Context, name: str):
    await context.step("child", member, name, 0)


@task("declining")
async def declining(context: Context, name: str):
    await context.step("reserve", cause, name, "reserve")
    await pause(context)
    await context.step("charge", charge_at_second_try, name, GiveUp)


@task("retried_parent")
async def retried_parent(context: Context, name: str):
    """Its user retries it when it has failed."""
    await context.step("order", declining, name)


@task("trip")
async def trip(context: Context, name: str):
    async def hotel():
        try:
            await context.signal("never")
        except asyncio.CancelledError:
            await context.step("release", cause, name, "release")
            raise

    async def flight():
        await pause(context)
        await context.step("fly", refuse, name, "refuse")

    await context.step("reserve", cause, name, "reserve")
    await asyncio.gather(hotel(), flight())


@task("destroy")
async def destroy(context: Context, name: str):
    await pause(context)
    await context.step("destroy", cause, name, "destroy")


@task("cleaning_up")
async def cleaning_up(context: Context, name: str):
    try:
        await context.step("work", refuse, name, "refuse")
    except StepFailed:
        return "refused"
    finally:
        await context.step("destroy", destroy, name)
        await context.step("report", cause, name, "report")


@task("locking")
async def locking(context: Context, name: str):
    async def rows():
        await context.step("lock", cause, name, "lock")
        try:
            yield
        finally:
            await context.step("unlock", cause, name, "unlock")

    async for _ in rows():
        await pause(context)
        return


async def pay(context, name, *, has_patch):
    bank = "new-bank" if has_patch and await context.patched("bank") else "old-bank"
    await context.step(bank, cause, name, bank)
    await pause(context)
    await context.step("receipt", cause, name, "receipt")


@task("new_path")
async def new_path(context: Context, name: str):
    await asyncio.gather(pay(context, name, has_patch=True), context.step("confirm", str))


@task("old_path")
async def old_path(context: Context, name: str):
    """Its first run behaves like the code before the patch."""
    paying = pay(context, name, has_patch=context.deliveries > 1)
    await asyncio.gather(paying, context.step("confirm", str))

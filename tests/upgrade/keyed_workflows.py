"""Workflows whose effects are their step keys. They pause like `workflows_of_0_3_0.py`.

Do not change their steps: `tests/fixtures` has instances that a release has begun and repaired.
"""

from quorate import Context, GiveUp, StepFailed, task
from tests.upgrade.workflows_of_0_3_0 import cause, effects_of


def keys_of(name):
    """The key of each request that the workflow with this name has made, by step."""
    found = {}
    for effect in effects_of(name):
        step, _, key = effect.partition("=")
        found.setdefault(step, []).append(key)
    return found


def request(context, name, step, failures=0):
    cause(name, f"{step}={context.step_key}")
    if len(keys_of(name)[step]) <= failures:
        raise GiveUp("the bank is down")


@task("keyed_charge")
async def keyed_charge(context: Context, name: str):
    """It fails again after its first repair."""
    await context.step("charge", request, context, name, "charge", 2)


@task("keyed_parent")
async def keyed_parent(context: Context, name: str):
    await context.step("child", keyed_charge, name)


@task("keyed_saga")
async def keyed_saga(context: Context, name: str):
    """It compensates once. After it has started over, it fails without a compensation."""
    await context.step("reserve", request, context, name, "reserve")
    try:
        await context.step("check", request, context, name, "check", 1)
    except StepFailed:
        await context.step("release", request, context, name, "release")
        raise
    await context.step("charge", request, context, name, "charge", 1)

"""Workflows with what 0.4.0 added. They cause effects and pause like `workflows_of_0_3_0.py`.

Do not change their steps or the key: `tests/fixtures` has instances that the release began.
"""

import asyncio

from quorate import Context, Encrypted, Signal, batch_task, task
from tests.upgrade.workflows_of_0_3_0 import LONG_SECONDS, cause, charge_at_second_try, effects_of

ENCRYPTION = {"QUORATE_ENCRYPTION_KEYS": "fixtures:" + "04" * 32}
IBAN, CODE = "DE02120300000000202051", "code-of-the-customer"

code = Signal[Encrypted[str]]("code")


@task("patched")
async def patched(context: Context, name: str):
    """Unless it is `new_path`, its first run behaves like the code before the patch."""
    has_patch = name == "new_path" or context.deliveries > 1
    if has_patch and await context.patched("reserve-first"):
        await context.step("reserve", cause, name, "reserve")
    await context.step("charge", cause, name, "charge")
    await context.signal("go")
    await context.signal("go")
    return await context.step("ship", cause, name, "ship")


def make_mandate(name: str, iban: str, entered: str) -> Encrypted[str]:
    cause(name, "mandate")
    return f"{iban}/{entered}"


@task("encrypted", match_steps="inputs")
async def encrypted(context: Context, name: str, iban: Encrypted[str]) -> list[str]:
    """Its step would run again if the digest of the inputs changed."""
    entered = await context.signal(code)
    mandate = await context.step("mandate", make_mandate, name, iban, entered)
    await context.signal("go")
    return [iban, entered, mandate]


@task("step_attempts", max_attempts=1)
async def step_attempts(context: Context, name: str):
    charge = context.step("charge", charge_at_second_try, name, ConnectionError)
    await charge.using(max_attempts=2, backoff={"initial": LONG_SECONDS, "max": LONG_SECONDS})
    return await context.step("ship", cause, name, "ship")


@task("timing_out")
async def timing_out(context: Context, name: str):
    try:
        return await asyncio.wait_for(context.signal("never"), LONG_SECONDS)
    except TimeoutError:
        return await context.step("remind", cause, name, "remind")


@batch_task("double", size=3, wait=LONG_SECONDS)
async def double(numbers: list[int]) -> list[int]:
    cause("filling_batch", len(numbers))
    return [2 * each for each in numbers]


@task("filling_batch")
async def filling_batch(context: Context, _name: str):
    """Three of its children make a batch, and two wait for theirs to fill."""
    return await context.all(context.step("double", double, each) for each in range(5))


@batch_task("triple", size=3, wait=LONG_SECONDS)
async def triple(numbers: list[int]) -> list[int]:
    cause("running_batch", len(numbers))
    if len(effects_of("running_batch")) == 1:
        await asyncio.Event().wait()  # Until its worker is killed.
    return [3 * each for each in numbers]


@task("running_batch")
async def running_batch(context: Context, _name: str):
    return await context.all(context.step("triple", triple, each) for each in range(3))


@task("endless")
async def endless(name: str):
    cause(name, "begin")
    await asyncio.Event().wait()

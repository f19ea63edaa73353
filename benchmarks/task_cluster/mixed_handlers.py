"""The task handlers of the memory benchmark."""

from __future__ import annotations

from quorate import Context, task


@task("mixed.echo")
async def echo(_context: Context, text: str) -> str:
    """Return the task's data."""
    return text


@task("mixed.flaky")
async def flaky(context: Context, text: str) -> int:
    """Fail at the first attempt."""
    if context.attempt == 1:
        raise ConnectionError("the first attempt fails")
    return len(text)


@task("mixed.workflow")
async def workflow(context: Context, text: str) -> int:
    """Save a step, sleep, and save another."""
    upper = await context.step("upper", _upper, text)
    await context.sleep("pause", 1)
    return len(await context.step("again", _upper, upper))


async def _upper(text: str) -> str:
    return text.upper()

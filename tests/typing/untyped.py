"""What pyright says about handlers whose first parameter has no type. This file never runs."""

from __future__ import annotations

from typing import Any, assert_type

from quorate import BlockingHandle, Client, Context, Handle, task


@task
def add(x, y):
    return x + y


@task(queue="hooks")
async def hook(payload: Any, times: int) -> str:
    return str(payload) * times


async def submitting(client: Client, context: Context) -> None:
    add.submit(1, 2)
    assert_type(hook.submit({}, 2), BlockingHandle[str])
    assert_type(await hook.asubmit(2), Handle[str])
    assert_type(await hook({}, 2), str)
    assert_type(await client.submit(hook, {}, 2), Handle[str])
    assert_type(await context.step("hook", hook, {}, 2), str)
    add.submit(1, 2, 3)  # E: call-overload
    hook.submit({}, "2")  # E: arg-type

"""The handlers of an order saga, which the workers of experiments and soaks run.

They print each call of a step function and each step result, for `sagas.py` to read. A record
names its step as the cluster does: `charge#1` is the task's first step called `charge`.
"""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from typing import Any

from quorate import Context, GiveUp, StepFailed, task
from quorate.runtime.terminal import echo

ORDER, DELIVERY = "saga.order", "saga.notice"  # Task types.
SIGNAL = "approval"
APPROVALS = 2
MARK = "saga record: "  # The prefix of each printed record.


@task(ORDER)
async def order(context: Context, terms: dict[str, Any]) -> str:
    """Reserve the goods, wait for approvals, charge, and ship. If the charge fails, release."""
    await _step(context, "reserve", 0.0)
    with suppress(TimeoutError):
        for number in range(1, APPROVALS + 1):
            approval = await context.signal(SIGNAL, str, timeout=terms["approval_seconds"])
            _record(context, "result", f"signal:{SIGNAL}#{number}", approval)
    try:
        receipt = await context.step("charge", charge, terms["is_covered"])
    except StepFailed:
        await _step(context, "release", terms["last_step_seconds"])
        return "released"
    _record(context, "result", "charge#1", receipt)
    await context.sleep("cool-off", 0.2)
    await _step(context, "ship", terms["last_step_seconds"])
    return "shipped"


@task("saga.charge")
async def charge(context: Context, is_covered: Any) -> str:
    """Charge a card, as a child task."""
    if not is_covered:
        raise GiveUp("the card was declined")
    return f"charged under lease {context.lease_token}"


@task(DELIVERY)
async def notice(_context: Context, _end: Any) -> None:
    """Receive the notification that a task has ended."""


async def _step(context: Context, name: str, seconds: float) -> None:
    async def function() -> str:
        _record(context, "call", f"{name}#1", context.step_key)
        await asyncio.sleep(seconds)
        return f"done under lease {context.lease_token}"  # Differs for each call.

    _record(context, "result", f"{name}#1", await context.step(name, function))


def _record(context: Context, kind: str, step: str, value: str) -> None:
    fields = kind, context.task_id, context.lease_token, step, value
    echo(MARK + json.dumps(fields))

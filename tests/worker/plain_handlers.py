"""Functions as people write them for other task queues."""

from __future__ import annotations

from datetime import date

from quorate import batch_task, task


@task("add")
def add(x, y):
    return x + y


@task("multiply", process=True)
def multiply(x, y):
    return x * y


@task("welcome")
def welcome(address: str):
    return f"Hello {address}"


@task("years", process=True)
def years(first: date, /, *others: date, **named: date):
    return [each.year for each in (first, *others, *named.values())]


@batch_task("lengths", wait=0)
def lengths(texts: list[str], /) -> list[int]:
    return [len(each) for each in texts]


@task("chat")
async def chat(context, *names):
    return [*names, await context.signal("message", str), await context.step("sum", add, 1, 2)]

"""Workflows that rely on the fourth version of replays. They pause like `workflows_of_0_3_0.py`.

Do not change their steps: `tests/fixtures` has instances that the release began. Each returns the
text of what its replay got.
"""

from datetime import date
from decimal import Decimal
from uuid import UUID

from pydantic import BaseModel

from quorate import Context, Encrypted, task
from tests.upgrade.workflows_of_0_3_0 import cause

PIN = "pin-4711"
VALUES = {"price": Decimal("1.50"), "day": date(2026, 3, 1), "id": UUID(int=7)}


class Patch(BaseModel):
    title: str = "untitled"
    count: int = 0


def look_up(name):
    cause(name, "look_up")
    return dict(VALUES)


@task("undeclared_types")
async def undeclared_types(context: Context, name: str):
    values = await context.step("look_up", look_up, name)
    await context.signal("go")
    await context.step("book", cause, name, "book", values)
    return repr(values)


@task("draft")
def draft(name: str) -> Patch:
    cause(name, "draft")
    return Patch(count=2)


@task("unset_fields")
async def unset_fields(context: Context, name: str):
    patch = await context.step("draft", draft, name)
    await context.step("check", cause, name, "check", patch)
    await context.signal("go")
    return repr(patch.model_dump(exclude_unset=True))


@task("bound_variables")
async def bound_variables(context: Context, name: str):
    steps = [context.step("send", lambda: cause(name, each)) for each in "abc"]  # noqa: B023
    first = await steps[0]
    await context.signal("go")
    return repr([first, await steps[1], await steps[2]])


@task("derived_secret")
async def derived_secret(context: Context, name: str, pin: Encrypted[str]) -> str:
    doubled = await context.step("double", lambda: cause(name, "double") and [pin, pin])
    await context.signal("go")
    return repr(doubled == [pin, pin])


# The result and all effects of each workflow, including those in the fixture.
OUTCOMES = {
    undeclared_types: (repr(VALUES), ["look_up", "book"]),
    unset_fields: ("{'count': 2}", ["draft", "check"]),
    bound_variables: ("['a', 'b', 'c']", ["a", "b", "c"]),
    derived_secret: ("True", ["double"]),
}

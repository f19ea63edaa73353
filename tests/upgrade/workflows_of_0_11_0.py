"""Workflows that rely on the fifth version of replays. They pause like `workflows_of_0_3_0.py`.

Do not change their steps or move their classes: `tests/fixtures` has instances that the release
began. Each returns the text of what its replay got.
"""

import threading
from dataclasses import dataclass
from enum import Enum

from quorate import Context, task
from tests.upgrade.workflows_of_0_3_0 import cause


class Size(Enum):
    LARGE = 3


@dataclass
class Parcel:
    size: Size
    sides: tuple[int, int]


def measure(name):
    cause(name, "measure")
    return Parcel(Size.LARGE, (2, 4))


@task("kept_classes")
async def kept_classes(context: Context, name: str):
    parcel = await context.step("measure", measure, name)
    await context.step("weigh the parcel #1 für 5 €", cause, name, "weigh", parcel)
    await context.signal("go")
    return repr(parcel)


@task("unsaved_result")
async def unsaved_result(context: Context, name: str):
    await context.step("connect", lambda: cause(name, "connect") and threading.Lock())
    await context.signal("go")
    return await context.step("send", cause, name, "send")


@task("copied_inputs")
async def copied_inputs(context: Context, name: str):
    items = ["tea"]
    await context.step("add", lambda: items.append(cause(name, "add")))
    await context.step("pack", cause, name, "pack", items)
    await context.signal("go")
    return repr(items)


@task("thank")
def thank(name: str) -> None:
    cause(name, "thank")


@task("outlived")
async def outlived(context: Context, name: str):
    task_id = await context.submit("thank", thank.using(queue="unserved"), name)
    await context.step("note", cause, name, "note", task_id)
    await context.signal("go")
    return repr(type(task_id))


# The result and all effects of each workflow, including those in the fixture.
OUTCOMES = {
    kept_classes: ("Parcel(size=<Size.LARGE: 3>, sides=(2, 4))", ["measure", "weigh"]),
    unsaved_result: ("send", ["connect", "send"]),
    copied_inputs: ("['tea']", ["add", "pack"]),
    outlived: ("<class 'str'>", ["note"]),
}

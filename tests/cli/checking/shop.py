"""The code before a change. Tests edit this text, and load both versions.

An order's `stage` says where it stops, until the test sets `world.is_deployed` and lets time pass.
"""

from dataclasses import dataclass, field
from types import SimpleNamespace

from quorate import Context, GiveUp, StepFailed, task

HOUR = 3_600
world = SimpleNamespace(effects=[], is_deployed=False)


@dataclass
class Order:
    stage: str
    needs_review: bool = False


@dataclass
class Receipt:
    number: int
    is_paid: bool = False


@dataclass
class Approval:
    manager: str
    is_urgent: bool = False


@dataclass
class Attachment:
    is_signed: bool = False


@dataclass
class Letter:
    text: str
    attachments: list[Attachment] = field(default_factory=list)


def is_whole(*records):
    """All flags are sent as True, so a False one is a default."""
    return all(value is not False for each in records for value in vars(each).values())


def cause(stage, effect):
    world.effects.append((stage, effect))


def charge(stage) -> Receipt:
    if stage == "backoff" and not world.is_deployed:
        raise ConnectionError
    if stage == "compensating":
        raise GiveUp("declined")
    cause(stage, "charge")
    return Receipt(7, True)


@task("pack")
def pack(stage: str) -> int:
    cause(stage, "pack")
    return 3


@task("order", backoff={"initial": HOUR, "max": HOUR})
async def fulfil(context: Context, order: Order) -> bool:
    stage = order.stage
    try:
        await context.step("reserve", cause, stage, "reserve")
        receipt = await context.step("charge", charge, stage)
    except StepFailed:
        await context.step("release", cause, stage, "release")
        await context.sleep("grace", HOUR)
        return is_whole(order)
    await context.sleep("cool-off", HOUR * (stage == "sleeping"))
    await context.step("pack", pack.using(delay=HOUR * (stage == "child")), stage)
    approval = await context.signal("approved", Approval)
    for person in ("ann", "bob"):
        await context.step("notify", cause, stage, person)
    await context.sleep("transit", HOUR * (stage == "last"))
    await context.step("ship", cause, stage, "ship")
    return is_whole(order, receipt, approval)


@task("mail")
def mail(to: str, letter: Letter) -> bool:
    cause(to, "mail")
    return is_whole(letter, *letter.attachments)

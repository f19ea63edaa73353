"""The types of the tasks that worker.ts runs."""

import os
from decimal import Decimal
from enum import Enum
from typing import Literal

from quorate import Encrypted, task
from tests.typescript.models import Everything


class Speed(Enum):
    SLOW = "slow"
    FAST = "fast"


@task("node.pay", queue="node")
def pay(
    *,
    dry: bool = True,
    cents: int = -60 * 100,
    fee: Decimal = Decimal("0.10"),
    way: Literal["card", "cash"] | None = "card",
    speed: Speed = Speed.SLOW,
    note: str | None = None,
    key: str = "sk_live",
    pin: int = int(os.environ.get("PAY_PIN", "731942")),
    code: Encrypted[int] = 864213,
) -> None: ...


@task("node.relay", queue="node")
def relay(value: Everything) -> Everything: ...


@task("node.describe", queue="node")
def describe(value: Everything) -> dict[str, str]: ...


@task("node.shout", queue="node", output=Encrypted[str], progress=Encrypted[str], max_attempts=1)
def shout(word: Encrypted[str]) -> Encrypted[str]: ...


@task("node.count", queue="node", output=int, progress=int)
def count(until: int) -> None: ...


@task("node.reverse", queue="node")
def reverse(content: bytes) -> bytes: ...


@task("node.fail", queue="node", max_attempts=2, backoff={"initial": 0.01})
def fail(how: str) -> int: ...


@task("node.wait", queue="node", progress=str)
def wait(seconds: float) -> str: ...


@task("node.block", queue="node", progress=str)
def block(seconds: float) -> int: ...

"""A saved step is recognized after the class of its argument has got fields with defaults."""

from __future__ import annotations

from dataclasses import dataclass, field

import pytest
from pydantic import BaseModel

from quorate import task
from tests.worker.steps.test_changed_code import deployed
from tests.worker.steps.trail import settle, started

pytestmark = pytest.mark.slow


@dataclass
class Item:
    name: str
    currency: str = "EUR"


@dataclass
class Longer(Item):
    note: str = ""
    tags: list[str] = field(default_factory=list)


@dataclass
class OtherDefault(Item):
    currency: str = "USD"


class Model(BaseModel):
    count: int = 1
    name: str
    currency: str = "EUR"


charged = []


def charge(item):
    charged.append(item.name)


def version(kind, mode, names="aba"):
    @task("flow", match_steps=mode)
    async def flow(context):
        for number, name in enumerate([*names, "a", "c"]):
            if number >= len(names):
                await context.signal("go")
            await context.step("charge", charge, kind(name=name, currency="EUR"))

    return flow


def ended_after(cluster, old, new):
    handle = started(cluster, old)
    deployed(cluster, new)
    for _ in range(2):
        handle.signal("go")
        settle(cluster)
    return handle.task()


@pytest.mark.parametrize(
    "modes",
    [
        (None, None),
        ("inputs", "inputs"),
        pytest.param((None, "inputs"), marks=pytest.mark.long),
    ],
)
@pytest.mark.parametrize("kind", [Longer, OtherDefault, Model])
def test_a_new_field_or_default_neither_warns_nor_repeats_a_step(quorate_cluster, kind, modes):
    charged.clear()
    old, new = version(Item, modes[0]), version(kind, modes[1])

    ended = ended_after(quorate_cluster, old, new)

    assert (ended["status"], ended["warnings"], "".join(charged)) == ("completed", [], "abaac")


def test_a_new_field_does_not_hide_a_changed_order(quorate_cluster):
    handle = started(quorate_cluster, version(Item, None, "ab"))
    deployed(quorate_cluster, version(Longer, None, "ba"))

    handle.signal("go")
    settle(quorate_cluster)

    assert "the order has changed" in handle.task()["error"]


def test_a_new_field_with_another_value_is_another_input(quorate_cluster):
    new = version(lambda **fields: Longer(**fields, note="gift"), None)

    ended = ended_after(quorate_cluster, version(Item, None), new)

    assert "step 'charge#1' has other inputs" in ended["error"]

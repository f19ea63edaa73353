"""The types of an application stay until it prunes them, and count towards the memory."""

import pytest

from quorate.cluster.state_machine.commands import Noted, Refusal
from quorate.cluster.state_machine.owners.declared_types import DeclareTypes, ListDeclaredTypes
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver


@pytest.fixture
def driver():
    return WorkflowDriver()


def test_the_types_outlast_registrations_and_snapshots(driver):
    declaring = DeclareTypes("shop", ("pay", "mail"))

    assert driver.entry(declaring, declaring).replies == (Noted(True), Noted(False))
    driver.entry(DeclareTypes("shop", ("bill",)), DeclareTypes("blog", ("mail",)))
    driver.do(SetTypeOptions(("pay", "mail"), ()))
    driver.reload()

    declared = driver.machine.answer(ListDeclaredTypes())
    assert declared == {"blog": ("mail",), "shop": ("bill", "mail", "pay")}


def test_pruning_forgets_only_the_applications_own_types(driver):
    driver.entry(*(DeclareTypes(name, ("mail", "pay")) for name in ("blog", "gone", "shop")))

    driver.entry(
        DeclareTypes("blog", ("mail",), prunes=True), DeclareTypes("gone", (), prunes=True)
    )

    declared = driver.machine.answer(ListDeclaredTypes())
    assert declared == {"blog": ("mail",), "shop": ("mail", "pay")}


def test_types_without_room_are_refused(driver):
    driver.machine.state.memory_bytes_max = 10_000

    refused = driver.do(DeclareTypes("shop", tuple(f"{each:200}" for each in range(100))))

    assert refused.refusal is Refusal.CLUSTER_FULL
    assert driver.machine.answer(ListDeclaredTypes()) == {}

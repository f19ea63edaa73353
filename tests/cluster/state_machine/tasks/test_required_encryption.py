"""The rules for encrypted data stay until they are removed, and count towards the memory."""

from quorate.cluster.state_machine.commands import Noted, Refusal
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.tasks.required_encryption import (
    ListEncryptionRules,
    SetEncryptionRule,
)
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver


def test_a_rule_outlasts_registrations_and_snapshots_until_it_is_removed():
    driver = WorkflowDriver()
    rule = SetEncryptionRule("pay", "customer", ("customer.name",))

    assert driver.entry(rule, rule).replies == (Noted(True), Noted(False))
    driver.do(SetTypeOptions(("pay",), ()))
    driver.reload()
    assert driver.machine.answer(ListEncryptionRules()) == (
        ("pay", "customer", ("customer.name",)),
    )
    driver.do(SetEncryptionRule("pay"))
    assert driver.machine.answer(ListEncryptionRules()) == ()


def test_a_rule_without_room_is_refused():
    driver = WorkflowDriver()
    driver.machine.state.memory_bytes_max = 10_000

    refused = driver.do(SetEncryptionRule("pay", None, ("place" * 50,) * 100))

    assert refused.refusal is Refusal.CLUSTER_FULL
    assert driver.machine.answer(ListEncryptionRules()) == ()

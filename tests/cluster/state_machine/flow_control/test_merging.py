"""A change of a queue or a limit keeps the settings that it says it keeps."""

from quorate.base.values.constants import TENANTS_WEIGHTED_MAX
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.flow_control.commands import SetLimit, SetQueue
from quorate.cluster.state_machine.flow_control.queries import GetLimit
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings, Rate
from quorate.cluster.state_machine.scheduling.queries import GetQueue

WEIGHTS = ("tenant_weights",)


def test_a_queue_keeps_settings_and_gets_further_weights(driver):
    driver.do(SetQueue("q", QueueSettings(5, max_length=9, tenant_weights=(("b", 2), ("c", 3)))))

    change = QueueSettings(weight=4, tenant_weights=(("a", 7), ("c", 1)))
    driver.do(SetQueue("q", change, kept=("max_concurrency", *WEIGHTS)))

    expected = QueueSettings(5, weight=4, tenant_weights=(("a", 7), ("b", 2)))
    assert driver.machine.answer(GetQueue("q")).settings == expected


def test_added_weights_stay_within_their_limit(driver):
    weights = tuple((f"t{number:05}", 2) for number in range(TENANTS_WEIGHTED_MAX))
    driver.do(SetQueue("q", QueueSettings(tenant_weights=weights)))

    reply = driver.do(SetQueue("q", QueueSettings(tenant_weights=(("a", 2),)), kept=WEIGHTS))

    assert reply.refusal is Refusal.SETTINGS_INVALID


def test_a_limit_keeps_settings_but_cannot_lose_its_last(driver):
    driver.do(SetLimit("api", LimitSettings(3, per_tenant=True)))

    refused = driver.do(SetLimit("api", LimitSettings(), kept=("rate",)))
    driver.do(SetLimit("api", LimitSettings(rate=Rate(1, 5)), kept=("concurrency", "per_tenant")))

    assert refused.refusal is Refusal.SETTINGS_INVALID
    assert driver.machine.answer(GetLimit("api")).settings == LimitSettings(
        3, Rate(1, 5), per_tenant=True
    )

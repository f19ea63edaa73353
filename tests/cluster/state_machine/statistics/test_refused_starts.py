"""Starts that workers refuse count by type and code version, in bounded space."""

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.statistics.queries import ListRefusedStarts
from quorate.cluster.state_machine.statistics.refused_starts import (
    PAIRS_MAX,
    QUIET_MS,
    RefusedStarts,
)
from quorate.cluster.state_machine.tasks.commands import Fail
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.statistics.test_counting import rows


@pytest.mark.parametrize(("version", "count"), [(NEWEST_VERSION, 2), (4, 0)])
def test_a_refused_start_counts_once_and_is_no_attempt(version, count):
    driver = Driver(version)
    driver.do(BeginTerm(lease_ms=100_000_000, heartbeat_ms=5_000, memory_bytes_max=1 << 30))
    driver.submit("a", tenant="acme")
    driver.submit("b")
    driver.worker(code_version="v2")

    for task_id in "ab":
        refusal = Fail(task_id, driver.token(task_id), "no fit", started=False)
        driver.entry(refusal, refusal)
    driver.after(120_000)
    driver.machine = copy_of(driver.machine)

    types, tenants = rows(driver, "types"), rows(driver, "tenants")
    counted = [each[:3] for each in driver.machine.answer(ListRefusedStarts())]
    assert counted == [("t", "v2", count)] * bool(count)
    assert {key: (row.refused_starts, row.attempts) for key, row in types.items()} == (
        {("default", "t", "v2"): (2, 0)} if count else {}
    )
    assert sum(row.refused_starts for row in tenants.values()) == count // 2


def test_a_new_pair_replaces_only_one_that_has_been_quiet_for_long():
    refused = RefusedStarts()
    for number in range(PAIRS_MAX):
        refused.add("t", str(number), 0)
    refused.add("t", "0", 1)

    refused.add("t", "early", QUIET_MS - 1)
    refused.add("t", "late", QUIET_MS)

    counts = {version: row.starts for (_type, version), row in refused.rows.items()}
    assert len(counts) == PAIRS_MAX + 1
    assert [counts.get(each) for each in ("0", "1", "early", "_other", "late")] == [
        2,
        None,
        None,
        1,
        1,
    ]

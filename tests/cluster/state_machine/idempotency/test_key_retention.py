"""How long idempotency keys are kept can be set, and a cluster that is full of them says so."""

import pytest

from quorate.base.values.new_task import Idempotency, NewTask, Unique, UniqueAmong
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.idempotency import idempotency_keys
from quorate.cluster.state_machine.operations.commands import PurgeQueue
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import SetKeyRetention, Submit
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver

HOUR_MS = 3_600_000


def keyed(task_id, key=None):
    return NewTask.of(task_id, "t", b"{}", "json", idempotency=Idempotency(key or task_id, b"b"))


def is_duplicate(driver, task):
    return driver.do(Submit((task,))).tasks[0].is_duplicate


def fill(driver, make):
    """Submit and purge tasks until the memory is full, and return the refusal."""
    driver.do(BeginTerm("n1", memory_bytes_max=16_000))
    for number in range(100):
        reply = driver.do(Submit((make(f"t{number}"),)))
        if hasattr(reply, "refusal"):
            return reply
        driver.do(PurgeQueue(f"o{number}", "default"))
    raise AssertionError("the memory never became full")


@pytest.mark.parametrize("hours", [1, 48])
def test_the_retention_applies_to_keys_that_are_stored_already(hours):
    driver = FlowDriver()
    driver.do(Submit((keyed("a", "k"),)))

    assert driver.do(SetKeyRetention(hours * HOUR_MS)).is_news
    driver.machine = copy_of(driver.machine)

    assert driver.machine.next_deadline().wall_ms == driver.wall_ms + hours * HOUR_MS
    driver.after(hours * HOUR_MS - 1)
    assert is_duplicate(driver, keyed("b", "k"))
    driver.after(1)
    assert not is_duplicate(driver, keyed("b", "k"))


@pytest.mark.parametrize(("version", "hours"), [(3, 1), (NEWEST_VERSION, 24)])
def test_version_3_and_the_same_retention_change_nothing(version, hours):
    assert not FlowDriver(version).do(SetKeyRetention(hours * HOUR_MS)).is_news


def test_a_cluster_that_is_full_of_keys_names_them_and_recovers_with_a_shorter_retention():
    driver = FlowDriver()

    refused = fill(driver, keyed)
    driver.after(HOUR_MS)
    driver.do(SetKeyRetention(HOUR_MS))

    assert refused.refusal == "cluster_full"
    assert refused.detail.endswith(
        ": 23 idempotency keys take 11,500 bytes; try again when some have expired, "
        "or keep keys for less than 86,400 s (--idempotency-seconds)"
    )
    assert not is_duplicate(driver, keyed("next"))


def test_version_3_refuses_in_the_words_of_its_release():
    assert fill(FlowDriver(3), keyed).detail.endswith("): try again when some have ended")


def test_version_3_advises_no_shorter_retention(monkeypatch):
    monkeypatch.setattr(idempotency_keys, "KEYS_MAX", 0)

    assert FlowDriver(3).do(Submit((keyed("a"),))).detail.endswith("or without one")


def test_a_cluster_that_is_full_of_unique_periods_names_them():
    driver = FlowDriver()
    driver.do(BeginTerm("n1", memory_bytes_max=16_000))
    driver.worker()

    for number in range(30):
        unique = Unique(b"%d" % number, UniqueAmong.RECENT, HOUR_MS)
        reply = driver.submit(f"t{number}", unique=unique, retention_ms=0)
        if hasattr(reply, "tasks"):
            driver.complete(f"t{number}")

    assert "unique tasks take" in reply.detail
    assert reply.detail.endswith("or use shorter periods")


def test_the_limit_on_the_number_of_keys_names_the_setting(monkeypatch):
    monkeypatch.setattr(idempotency_keys, "KEYS_MAX", 0)

    refused = FlowDriver().do(Submit((keyed("a"),)))

    assert refused.detail.endswith("or keep keys for less than 86,400 s (--idempotency-seconds)")

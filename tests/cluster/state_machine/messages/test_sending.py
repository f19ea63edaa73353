"""One command finds or starts the task, and stores the message once."""

import pytest

from quorate.base.values.constants import PAYLOAD_BYTES_MAX
from quorate.base.values.new_task import TypeOptions
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.archive.records import ArchiveSettings
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.commands import RaiseVersion, Refusal
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance
from quorate.cluster.state_machine.maintenance.refused_types import RefuseType
from quorate.cluster.state_machine.messages.sending import Send, Sent
from quorate.cluster.state_machine.scheduling.commands import BeginTerm, SetTypeOptions
from quorate.cluster.state_machine.tasks.commands import Cancel
from quorate.cluster.state_machine.workflows import signals
from tests.cluster.state_machine.messages.conftest import CHAT, Messenger
from tests.cluster.state_machine.workflows.conftest import JSON, new


def test_the_first_message_starts_the_task_and_the_second_finds_it(driver):
    replies = [driver.send("a"), driver.send("b")]

    assert replies == [Sent("a", True, False), Sent("a", False, False)]
    assert (driver.inbox("a"), driver.find("b")) == (["a", "b"], None)


def test_a_message_wakes_a_task_that_was_submitted_without_one(driver):
    driver.start("plain", type="chat", unique=CHAT)
    driver.suspend("plain", "signal:m#1")

    assert driver.send("a").task_id == "plain"
    assert driver.status("plain") == "pending"


def test_a_message_for_a_task_that_is_being_cancelled_starts_another(driver):
    driver.send("a")
    driver.start("a")
    driver.do(Cancel("a"))

    assert driver.send("b") == Sent("b", True, False)


def test_a_task_gets_its_own_message_even_if_its_inbox_has_a_delay(driver):
    driver.send("a", delay_ms=5)

    assert driver.send("b", delay_ms=5, origin="a") == Sent("a", False, False)
    assert driver.status("a") == "scheduled"


@pytest.mark.parametrize("tenant", [None, "acme"])
def test_a_task_gets_its_own_message_even_with_other_data(driver, tenant):
    driver.send("a", tenant=tenant)
    own = new("b", type="chat", unique=CHAT, origin="a")._replace(payload=b"other")

    assert driver.do(Send((own,), "m", b"b", JSON)) == Sent("a", False, False)
    assert (driver.inbox("a"), driver.find("b")) == (["a", "b"], None)


def test_a_repetition_is_not_stored(driver):
    driver.send("a", key="k")

    assert driver.send("b", key="k") == Sent("a", False, True)
    assert driver.inbox("a") == ["a"]


@pytest.mark.parametrize("retention_ms", [1, 600_000], ids=["removed", "archived"])
def test_a_repetition_is_known_after_its_task_has_left_the_memory(driver, retention_ms):
    driver.do(SetArchive(ArchiveSettings(1, 0, 0, 2, 2)))
    driver.send("a", key="k", retention_ms=retention_ms)
    driver.end("a", m=1)
    driver.after(1_000)
    driver.settle()
    assert driver.machine.state.task("a") is None

    assert driver.send("b", key="k") == Sent("a", False, True)
    assert driver.find("b") is None


def test_a_task_in_a_hidden_queue_gets_no_message(driver):
    driver.send("a", key="k", queue="secret")

    assert driver.send("b", key="k", visible=("default",)) == Sent("b", True, False)


@pytest.mark.parametrize("version", [10, NEWEST_VERSION])
def test_the_task_of_another_tenant_gets_no_message(version):
    driver = Messenger(version)
    driver.send("a", tenant="acme")

    assert driver.send("b", tenant="umbrella").refusal is Refusal.ID_CONFLICT
    assert driver.inbox("a") == ["a"]


@pytest.mark.parametrize(("part", "other"), [("type", {"type": "x"}), ("tenant", {"origin": "o"})])
def test_a_key_of_another_type_or_derived_tenant_is_refused(driver, part, other):
    driver.start("o", tenant="other")
    driver.send("a", key="1")

    refused = driver.send("b", key="1", **other)

    assert refused.detail.startswith(f"a task of another {part} has this unique_key")
    assert (driver.inbox("a"), len(driver.listed())) == (["a"], 2)


@pytest.mark.parametrize("other", [{"type": "other"}, {"queue": "other"}])
def test_the_id_of_a_message_counts_where_its_key_does(driver, other):
    driver.send("a", key="1")
    driver.end("a", m=1)

    assert driver.send("b", key="1", **other) == Sent("b", True, False)
    assert driver.send("c", key="1") == Sent("a", False, True)


@pytest.mark.parametrize("in_queue", [False, True], ids=["by key", "by arguments"])
def test_the_id_of_a_message_counts_within_its_name(driver, in_queue):
    unique = CHAT._replace(in_queue=in_queue)

    for text, name in zip("abcd", ("paid", "sent") * 2, strict=True):
        driver.send(text, name, key="7", unique=unique)

    assert driver.inbox("a") == ["a", "b"]


@pytest.mark.parametrize("version", [10, NEWEST_VERSION])
def test_a_conversation_survives_an_upgrade_and_the_renaming_of_its_type(version):
    driver = Messenger(version)
    driver.send("a", key="1")
    driver.do(RaiseVersion(NEWEST_VERSION))
    driver.do(SetTypeOptions((), (TypeOptions("talk", aliases=("chat",)),)))

    assert driver.send("b", key="1", type="talk") == Sent("a", False, True)
    assert driver.send("c", key="2", type="talk") == Sent("a", False, False)


def test_a_worker_that_would_not_report_its_reads_does_not_get_the_task(driver):
    driver.worker(runs_steps=True, replay=2)

    driver.send("a")

    assert driver.held() == []
    assert "can run steps as Quorate 0.5 does" in driver.task("a").waiting_detail


@pytest.mark.parametrize(
    ("command", "refusal"),
    [
        (BeginMaintenance("a bug"), Refusal.IN_MAINTENANCE),
        (RefuseType("chat"), Refusal.TYPE_REFUSED),
        (BeginTerm("n1", memory_bytes_max=100), Refusal.CLUSTER_FULL),
        (BeginTerm("n1", memory_bytes_max=1_000), Refusal.CLUSTER_FULL),  # The signal would fit.
    ],
)
def test_a_refused_message_starts_no_task(driver, command, refusal):
    driver.do(command)

    assert (driver.send("a").refusal, driver.find("a")) == (refusal, None)


def test_a_message_that_is_too_large_starts_no_task(driver):
    refused = driver.send("a" * (PAYLOAD_BYTES_MAX + 1))

    assert (refused.refusal, driver.listed()) == (Refusal.TOO_LARGE, ())


def test_a_message_that_a_full_task_has_refused_can_be_repeated(driver, monkeypatch):
    monkeypatch.setattr(signals, "STEPS_MAX", 2)
    driver.send("a")
    assert driver.send("b", key="k").refusal is Refusal.STEPS_FULL
    driver.end("a", m=1)

    assert driver.send("b", key="k") == Sent("b", True, False)


def test_earlier_rules_have_no_messages():
    assert Messenger(5).send("a").refusal is Refusal.UPGRADE_PENDING


def test_the_log_shows_only_the_size_of_a_message():
    described = COMMANDS[Send].describe(Send((new("a"),), "say", b"secret"))

    assert (described["name"], described["payload"]) == ("say", "6 bytes")

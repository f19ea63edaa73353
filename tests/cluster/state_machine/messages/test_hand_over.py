"""A task that completes hands its unread messages to a next task."""

import pytest

from quorate.base.values import payloads
from quorate.base.values.new_task import UniqueAmong
from quorate.cluster.state_machine.erasing.erasures import EraseTenant
from quorate.cluster.state_machine.flow_control.commands import SetQueue
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance
from quorate.cluster.state_machine.maintenance.refused_types import RefuseType
from quorate.cluster.state_machine.records.settings import QueueSettings
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    Complete,
    CompleteBatch,
    Retry,
    Submit,
)
from quorate.cluster.state_machine.uploads.changes import AddChunk
from quorate.cluster.state_machine.workflows import signals
from tests.cluster.state_machine.messages.conftest import CHAT
from tests.cluster.state_machine.workflows.conftest import new, saved


def send_all(driver, texts, **options):
    for text in texts:
        driver.send(text, **options)


def test_the_unread_messages_move_in_their_order_and_come_before_new_ones(driver):
    long = "c" * 2_000
    send_all(driver, ["a", "b", long])
    driver.send("x", name="other")
    driver.signal("a", "m", b"plain")
    driver.reload()

    following = driver.end("a", m=1)
    driver.send("d")

    assert driver.inbox("a") == ["a", "plain"]
    assert driver.inbox(following) == ["b", long, "x", "d"]
    assert list(driver.steps(following)) == [
        f"signal:{name}" for name in ("m#1", "m#2", "other#1", "m#3")
    ]


def test_no_task_follows_one_that_has_read_all(driver):
    send_all(driver, "ab")

    assert (driver.end("a", m=2), len(driver.listed())) == (None, 1)


def test_a_task_without_signals_may_claim_to_have_read_some(driver):
    driver.put("a", unique=CHAT)

    assert driver.end("a", m=1) is None


def test_a_result_in_a_batch_has_read_nothing(driver):
    driver.send("a")

    driver.do(CompleteBatch((("a", driver.start("a").token, b"1"),)))

    assert driver.inbox(driver.task("a").next_task) == ["a"]


def test_the_next_task_has_the_data_and_options_but_does_not_wait_again(driver):
    driver.succeed("before")
    recent = CHAT._replace(among=UniqueAmong.RECENT, period_ms=60_000)
    options = {"tenant": "acme", "key": "k", "priority": 7, "meta": (("a", "b"),)}
    first = new("a", type="chat", unique=recent, depends_on=("before",), delay_ms=5, **options)
    driver.do(Submit((first._replace(payload=b"1" * 2_000),)))
    driver.after(5)
    driver.start("a")
    driver.add("a", saved("s"))
    driver.send("late", tenant="acme")

    task = driver.task(driver.end("a"))

    assert (task.status, task.type, task.payload) == ("pending", "chat", b"1" * 2_000)
    assert (task.spec.tenant, task.extras.key, task.priority, task.meta) == tuple(options.values())
    assert (task.extras.origin, task.extras.unique, task.extras.depends_on) == ("a", CHAT, ())
    assert driver.start(task.id).task_id == task.id


def test_the_next_task_shares_large_data(driver):
    driver.do(AddChunk("", "u", 0, b"1" * 2_000))
    first = new("a", type="chat", unique=CHAT)
    ticket = payloads.ticket("u", payloads.digest_of_chunks([b"1" * 2_000]))
    driver.do(Submit((first._replace(payload=ticket, spec=first.spec._replace(is_large=True)),)))
    driver.worker(takes_large=True)
    driver.send("late")

    assert driver.task(driver.end("a")).payload_bytes == 2_000


def test_a_handler_that_reads_one_message_gets_a_task_for_each(driver):
    send_all(driver, "abcd")

    read, task_id = [], "a"
    while task_id is not None:
        read.append(driver.inbox(task_id)[0])
        task_id = driver.end(task_id, m=1)

    assert read == list("abcd")


def test_a_handler_that_never_reads_gets_one_next_task_for_each_message_and_a_warning(driver):
    send_all(driver, "ab")

    last = driver.end(driver.end("a"))
    driver.reload()

    assert (driver.end(last), driver.inbox(last)) == (None, ["a", "b"])
    assert driver.task(last).warnings[0].startswith("no task will read 2 of the messages")
    assert driver.kinds() == ["completed", "warning"]


def test_after_a_restart_the_reads_count_from_the_beginning(driver):
    send_all(driver, "abc")
    driver.start("a")
    driver.restart("a", m=1)

    assert driver.inbox(driver.end("a", m=1)) == ["c"]


def test_a_dead_letter_keeps_its_messages_and_its_retry_hands_the_rest_to_the_newer_task(driver):
    send_all(driver, "ab")
    driver.give_up("a")
    driver.send("c")
    driver.start("c")
    driver.suspend("c", "signal:m#2")
    assert driver.inbox("a") == ["a", "b"]
    driver.do(Retry("a"))

    assert driver.end("a", m=1) == "c"
    assert (driver.inbox("c"), driver.status("c")) == (["c", "b"], "pending")


@pytest.mark.parametrize("options", [{"tenant": "other"}, {"queue": "other"}, {}])
def test_a_task_of_another_tenant_or_queue_or_without_room_is_passed_by(
    driver, monkeypatch, options
):
    send_all(driver, "ab")
    driver.give_up("a")
    driver.send("c", **options)
    driver.start("c")
    driver.do(Retry("a"))
    monkeypatch.setattr(signals, "STEPS_MAX", 100 if options else 3)

    assert (driver.inbox(driver.end("a")), driver.inbox("c")) == (["a", "b"], ["c"])


def test_an_expired_task_keeps_its_messages(driver):
    driver.send("a", ttl_ms=5)

    driver.after(5)

    assert (driver.status("a"), driver.inbox("a"), len(driver.listed())) == ("expired", ["a"], 1)


def test_no_task_follows_a_deleted_one(driver):
    driver.send("a")

    driver.delete("a")

    assert driver.listed() == ()


def test_no_task_follows_one_that_completes_despite_a_request_to_cancel(driver):
    driver.send("a")
    driver.start("a")
    driver.do(Cancel("a"))

    assert driver.end("a") is None
    assert "asked to cancel" in driver.task("a").warnings[0]


def test_a_full_cluster_still_reports_messages_that_no_task_will_read(driver):
    driver.send("a")
    last = driver.end("a")
    token = driver.start(last).token
    driver.do(BeginTerm("n1", memory_bytes_max=100))

    driver.do(Complete(last, token, b"1"))

    assert driver.kinds()[:2] == ["completed", "warning"]


def test_no_task_follows_one_whose_tenant_is_being_erased(driver):
    driver.send("a", tenant="acme")
    token = driver.start("a").token

    driver.entry(EraseTenant("e", "acme"), Complete("a", token, b"1"))

    assert "completed" in driver.kinds()
    assert "submitted" not in driver.kinds()


@pytest.mark.parametrize(
    "command",
    [
        BeginMaintenance("a bug"),
        RefuseType("chat"),
        BeginTerm("n1", memory_bytes_max=100),
        SetQueue("default", QueueSettings(max_length=1)),
    ],
)
def test_what_refuses_submissions_does_not_stop_a_hand_over(driver, command):
    driver.send("a")
    token = driver.start("a").token
    driver.put("waiting")
    driver.do(command)

    driver.do(Complete("a", token, b"1"))

    (following,) = driver.listed(origin="a")
    assert driver.inbox(following.id) == ["a"]

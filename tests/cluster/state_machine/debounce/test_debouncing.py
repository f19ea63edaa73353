"""The rules of debounce that the model leaves out: clocks, quotas, the archive and erasures."""

import pytest

from quorate.base.values import payloads
from quorate.base.values.new_task import Idempotency, Policy
from quorate.cluster.state_machine.commands import Refusal, SetCalendar
from quorate.cluster.state_machine.debounce.part import DEBOUNCE_KEYS, GetMerged
from quorate.cluster.state_machine.debounce.records import DebounceKeys
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.erasing.erasures import EraseTenant
from quorate.cluster.state_machine.operations.commands import ActOnTasks, PurgeQueue, RetryDead
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.snapshot.writer import dump
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, Retry, Submit
from quorate.cluster.state_machine.uploads.changes import AddChunk
from quorate.cluster.state_machine.uploads.records import Uploads
from tests.cluster.state_machine.archive.archiving import TINY, Archiving
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.reference_debounce import HOUR_MS, KEY, edit
from tests.cluster.state_machine.workflows.conftest import LargeDriver


@pytest.fixture
def driver():
    return FlowDriver()


def send(driver, *arguments, **fields):
    """Return the id in the reply, or the refusal."""
    reply = driver.do(Submit((edit(*arguments, **fields),)))
    return reply.tasks[0].task_id if hasattr(reply, "tasks") else reply.refusal


def test_released_rules_refuse_debounce():
    assert "debounce" in FlowDriver(4).do(Submit((edit("a"),))).detail


def test_replacements_leave_nothing_behind(driver):
    state, used = driver.machine.state, set()

    for number in range(5):
        send(driver, f"e{number}", bytes(600))
        used.add((state.bytes_used, state.disk.bytes_used))

    assert (len(used), driver.kinds()) == (1, ["debounced"])


def test_an_older_submission_has_an_event_and_a_repetition_has_none(driver):
    kinds = []
    for name, version in (("a", 1), ("c", 3), ("c", 3), ("b", 2)):
        send(driver, name, version=version)
        kinds.append(driver.kinds())

    assert kinds == [["submitted"], ["debounced"], [], ["submission_outdated"]]


def test_times_decide_unless_both_submissions_have_a_version(driver):
    data = []
    for name, version, made_us in (("a", 5, 10), ("b", None, 9), ("c", None, 11), ("d", 6, 12)):
        send(driver, name, version=version, made_us=made_us)
        data.append(driver.task("a").payload)

    assert data == [b"a", b"a", b"c", b"d"]


def test_a_submission_without_a_time_wins_against_a_clock_that_is_ahead(driver):
    send(driver, "b", made_us=(driver.wall_ms + 10_000) * 1_000)

    assert driver.task(send(driver, "a")).payload == b"a"


def test_a_time_from_before_the_clocks_were_set_back_hides_no_later_submission(driver):
    send(driver, "a", made_us=driver.wall_ms * 1_000)
    driver.do(SetCalendar(-60_000))

    send(driver, "b", made_us=(driver.wall_ms - 60_000) * 1_000)

    assert driver.task("a").payload == b"b"


def test_a_used_id_is_refused_for_another_key_or_a_newer_version(driver):
    send(driver, "a", version=1)

    assert {send(driver, "a", version=2), send(driver, "a", key="k")} == {Refusal.ID_CONFLICT}


def test_a_task_keeps_its_place_after_its_longest_wait(driver):
    send(driver, "a", max_ms=1_000)
    driver.after(1_000)
    driver.submit("other")

    send(driver, "b", max_ms=1_000, policy=Policy(2))
    driver.worker()

    assert [lease.payload for lease in driver.leases()] == [b"b"]


def test_the_ttl_begins_when_the_wait_ends(driver):
    for name in "ab":
        send(driver, name, policy=Policy(ttl_ms=500))
        driver.after(1_499)
    before = driver.status("a")
    driver.after(1)

    assert (before, driver.status("a")) == ("pending", "expired")


@pytest.mark.parametrize(
    ("limit", "size"),
    [(BeginTerm("n1", memory_bytes_max=1_000), 9), (SetDiskQuota("n1", 900), 600)],
)
def test_a_full_cluster_takes_only_replacements_that_do_not_grow(driver, limit, size):
    send(driver, "a", bytes(size))
    driver.do(limit)

    replies = send(driver, "b", bytes(size)), send(driver, "c", bytes(size + 1))

    assert replies == ("a", Refusal.CLUSTER_FULL)


def test_a_full_queue_takes_replacements(driver):
    driver.queue(max_length=1)

    replies = send(driver, "a"), send(driver, "b"), send(driver, "c", key="k")

    assert replies == ("a", "a", Refusal.QUEUE_FULL)


def test_a_replacement_takes_its_upload_once(driver):
    send(driver, "a")
    driver.do(AddChunk("", "u", 0, bytes(600)))
    (upload,) = driver.machine.state.of(Uploads)
    new = edit("b", payloads.ticket("u", payloads.digest_of_chunks(upload.chunks)))
    new = new._replace(spec=new.spec._replace(is_large=True))

    driver.do(Submit((new,)))

    assert driver.task("a").spec.is_large
    assert driver.do(Submit((new._replace(id="c"),))).refusal is Refusal.UPLOAD_UNKNOWN


def test_a_purged_key_is_remembered_for_an_hour_without_outages(driver):
    send(driver, "b", version=2)
    driver.do(PurgeQueue("purge", "default"))
    driver.wall_ms += 24 * HOUR_MS
    driver.after(HOUR_MS - 1)
    late, deadline = send(driver, "a", version=1), driver.machine.next_deadline()
    driver.after(1)

    assert (late, deadline.cluster_ms, driver.machine.state.bytes_used) == ("b", HOUR_MS, 0)


def test_archived_tasks_answer_late_submissions_and_only_the_newest_is_retried():
    driver = Archiving(rules=5)
    driver.worker()
    for version, name in enumerate("ab", start=1):
        send(driver, name, version=version)
        driver.after(1_000)
        driver.fail(name, retry=False)
    driver.after(2_000)
    assert all(map(driver.is_archived, "ab"))

    late = driver.do(Submit((edit("late", version=0),))).tasks
    driver.do(RetryDead("all"))

    assert late == (("b", "failed", True),)
    assert driver.do(Retry("a")).refusal is Refusal.NOT_RETRYABLE
    assert driver.held() == ["b"]


def test_a_newer_submission_adds_a_task_after_the_last_one_was_archived():
    driver = Archiving(TINY._replace(block_rows=1), rules=5)
    send(driver, "a", version=1)
    driver.do(Cancel("a"))
    driver.after(2_000)
    assert driver.is_archived("a")

    assert (send(driver, "b", version=2), driver.status("b")) == ("b", "scheduled")


def test_an_erased_tenant_leaves_no_text_and_a_repetition_adds_no_task():
    driver = Archiving(rules=5)
    send(driver, "a", b"of acme", tenant="acme", version=1)
    driver.do(EraseTenant("erasure", "acme"))
    driver.after(60_000)

    send(driver, "a", b"of acme", tenant="acme", version=1)

    assert driver.find("a") is None
    assert "acme" not in repr(list(dump(driver.machine)))


def test_an_alias_leads_to_a_task_unless_several_queues_may_have_it(driver):
    for number, queue in enumerate(("q", "default", "default")):
        send(driver, f"{number}{KEY}", queue=queue)

    found = [driver.machine.answer(GetMerged(f"{number}{KEY}")) for number in (0, 2, 3)]

    assert found == [None, (f"1{KEY}", "default"), None]


def test_a_record_that_would_never_expire_violates_an_invariant(driver):
    send(driver, "a")
    driver.do(Cancel("a"))
    state = driver.machine.state

    state.of(DebounceKeys).opened(state.task("a"))

    assert check(driver.machine) == ["the debounced key of task a expires at None"]


def test_the_records_of_a_replaced_state_are_freed_in_steps(driver):
    driver.do(Submit(tuple(edit(f"e{number}", key=f"k{number}") for number in range(300))))

    steps = list(DEBOUNCE_KEYS.free(driver.machine.state))

    assert (len(steps), len(driver.machine.state.of(DebounceKeys))) == (2, 0)


def test_an_idempotency_key_is_found_although_a_hidden_task_has_reused_the_id(driver):
    send(driver, "a", made_us=10)
    driver.do(DeleteTask("a"))
    driver.submit("a", queue="hidden")
    key = Idempotency("k", bytes(16))
    news = edit("b", made_us=5, idempotency=key), edit("c", made_us=20, idempotency=key)

    assert driver.do(Submit(news, visible=("default",))).tasks == (("a", None, True),) * 2


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        PurgeQueue("all", "default"),
        ActOnTasks("all", OperationKind.CANCEL, TaskFilter()),
        ActOnTasks("all", OperationKind.DELETE, TaskFilter()),
    ],
)
def test_an_operation_leaves_a_task_that_was_replaced_after_its_start(command):
    driver = LargeDriver()
    send(driver, "kept")
    send(driver, "other", key="k")
    for batch in range(3):
        driver.submit(*[f"{batch}-{number}" for number in range(1_000)])
    send(driver, "before", key="k")

    driver.do(command)
    send(driver, "after")
    driver.settle()

    left = [task for task in driver.machine.state.all_tasks() if not task.status.is_final]
    assert [(task.id, task.payload) for task in left] == [("kept", b"after")]


@pytest.mark.parametrize("command", [Cancel("a"), DeleteTask("a"), PurgeQueue("all", "default")])
def test_an_abandoned_version_can_be_submitted_again_but_not_delivered_again(driver, command):
    send(driver, "a", version=1, made_us=1)
    send(driver, "b", version=1, made_us=2)
    driver.do(command)

    ids = [send(driver, name, version=1, made_us=us) for us, name in enumerate("abcd", start=1)]

    assert ids == ["a", "a", "c", "c"]


def test_a_used_id_is_refused_for_a_later_time(driver):
    replies = [send(driver, "a", made_us=made_us) for made_us in (1, 1, 2)]

    assert replies == ["a", "a", Refusal.ID_CONFLICT]


def test_a_version_does_not_excuse_a_time_in_the_future(driver):
    made_us = (driver.wall_ms + 10_001) * 1_000

    assert send(driver, "a", version=1, made_us=made_us) is Refusal.CLOCK_AHEAD


def test_an_alias_does_not_lead_to_a_task_that_has_reused_the_id(driver):
    send(driver, "a")
    send(driver, f"1{KEY}")
    driver.do(DeleteTask("a"))
    driver.submit("a")

    assert driver.machine.answer(GetMerged(f"1{KEY}")) is None


@pytest.mark.parametrize("tenants", [("acme", "other"), ("other", "acme")])
def test_a_shared_task_is_erased_with_the_tenant_whose_data_it_has(tenants):
    driver = Archiving(rules=5)
    for number, tenant in enumerate(tenants):
        driver.submit(f"origin{number}", tenant=tenant)
        new = edit(f"e{number}", tenant.encode())
        driver.do(Submit((new._replace(extras=new.extras._replace(origin=f"origin{number}")),)))

    driver.do(EraseTenant("erasure", "acme"))
    driver.after(60_000)

    assert (driver.find("e0") is None) == (tenants[-1] == "acme")
    assert "acme" not in repr(list(dump(driver.machine)))

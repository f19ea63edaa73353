"""Large data and results: uploads, and the tasks that take them."""

import json

import pytest

from quorate.base.values import payloads
from quorate.base.values.constants import CHUNK_BYTES, CHUNKS_MAX
from quorate.base.values.new_task import NewTask, Notify
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scope import UsesTask
from quorate.cluster.state_machine.tasks.commands import Complete, Retry, Submit
from quorate.cluster.state_machine.uploads.changes import KEPT_MS, RESULTS_MAX, AddChunk, DropUpload
from quorate.cluster.state_machine.uploads.queries import GetChunk, read_whole
from quorate.cluster.state_machine.workflows.queries import GetSteps
from tests.cluster.state_machine.archive.archiving import Archiving
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of

CHUNKS = (b"a" * 1_000, b"b" * 1_000, b"end")


def upload(driver, upload_id="u", chunks=CHUNKS, result_of=None):
    replies = [driver.do(AddChunk("", upload_id, *each, result_of)) for each in enumerate(chunks)]
    return payloads.ticket(upload_id, replies[-1].digest)


def submit(driver, ticket, ids="a", **options):
    news = [NewTask.of(each, "t", ticket, "json", **options) for each in ids]
    return driver.do(Submit(tuple(n._replace(spec=n.spec._replace(is_large=True)) for n in news)))


def complete(driver, ticket):
    return driver.do(Complete("a", driver.token("a"), ticket, uploaded_by=""))


def read(driver, task_id="a", **which):
    count = driver.machine.answer(GetChunk(task_id, 0, skips_large=True, **which)).chunks
    return tuple(driver.machine.answer(GetChunk(task_id, n, **which)).content for n in range(count))


def test_earlier_rules_have_no_uploads():
    assert Driver(3).do(AddChunk("", "u", 0, b"x")).refusal is Refusal.UPGRADE_PENDING


def test_an_upload_and_its_task_survive_snapshots(driver):
    ticket = upload(driver)
    driver.machine = copy_of(driver.machine)
    submit(driver, ticket)
    driver.machine = copy_of(driver.machine)
    driver.after(KEPT_MS)

    assert read(driver) == CHUNKS


def test_lists_show_only_the_size_and_searches_skip_the_content(driver):
    submit(driver, upload(driver))

    (view,) = driver.machine.answer(ListTasks()).tasks
    assert (view.payload, view.payload_bytes, view.has_lost_bodies) == (b"", 2_003, False)
    assert driver.machine.answer(ListTasks(TaskFilter(text="aaa"))).tasks == ()


def test_repeated_chunks_change_nothing(driver):
    assert upload(driver) == upload(driver)
    assert driver.machine.state.disk.bytes_used == 2_000


@pytest.mark.parametrize(
    ("command", "refusal"),
    [
        (AddChunk("", "u", 4, b"x"), Refusal.UPLOAD_CONFLICT),
        (AddChunk("", "u", 1, b"x"), Refusal.UPLOAD_CONFLICT),
        (AddChunk("other", "u", 3, b"x"), Refusal.UPLOAD_UNKNOWN),
        (AddChunk("", "u", 3, bytes(CHUNK_BYTES + 1)), Refusal.TOO_LARGE),
        (AddChunk("", "u", CHUNKS_MAX, b"x"), Refusal.TOO_LARGE),
    ],
)
def test_a_chunk_that_does_not_fit_is_refused(driver, command, refusal):
    upload(driver)

    assert driver.do(command).refusal is refusal


@pytest.mark.parametrize("options", [{"submitted_by": "other"}, {"ids": "ab"}])
def test_an_upload_serves_one_task_of_its_owner(driver, options):
    assert submit(driver, upload(driver), **options).refusal is Refusal.UPLOAD_UNKNOWN


def test_a_repeated_submission_is_recognised_by_its_content(driver):
    ticket = upload(driver)
    submit(driver, ticket)

    assert submit(driver, ticket).tasks[0].is_duplicate
    assert submit(driver, upload(driver, "again")).tasks[0].is_duplicate
    assert submit(driver, upload(driver, "other", CHUNKS[1:])).refusal is Refusal.ID_CONFLICT


def test_unused_uploads_free_their_space(driver):
    upload(driver, "dropped")
    ticket = upload(driver)
    driver.do(DropUpload("", "dropped"))
    driver.after(KEPT_MS - 1)
    assert driver.machine.state.disk.bytes_used == 2_000

    driver.after(1)

    assert driver.machine.state.disk.bytes_used == driver.machine.bytes_used == 0
    assert submit(driver, ticket).refusal is Refusal.UPLOAD_UNKNOWN


def test_large_data_waits_for_a_worker_that_takes_it(driver):
    driver.worker()
    submit(driver, upload(driver))
    assert "no worker that can take data over 1 MiB" in driver.task("a").waiting_detail

    driver.register(takes_large=True)

    assert [lease.payload_bytes for lease in driver.leases()] == [2_003]


def test_a_full_disk_takes_only_a_few_results_of_a_running_task(driver):
    driver.worker()
    driver.submit("a")
    driver.do(SetDiskQuota("n", 100))

    tickets = [upload(driver, str(n), result_of="a") for n in range(RESULTS_MAX)]

    for task_id in (None, "a", "unknown"):
        assert driver.do(AddChunk("", "u", 0, b"x", task_id)).refusal is Refusal.CLUSTER_FULL
    assert submit(driver, tickets[0], "b").refusal is Refusal.UPLOAD_UNKNOWN
    assert complete(driver, b"forged").refusal is Refusal.UPLOAD_UNKNOWN
    assert complete(driver, tickets[0]).status == "completed"


@pytest.mark.slow
def test_a_dependant_and_a_notification_refer_to_a_large_result(driver):
    driver.worker()
    driver.submit("a", notify=Notify("told"), retention_ms=1)
    driver.submit("b", depends_on=("a",))
    chunks = (bytes(CHUNK_BYTES),) * 65  # More than all other steps of a task may have.
    complete(driver, upload(driver, chunks=chunks))
    driver.after(2)

    assert driver.machine.answer(GetChunk("a", 0)) is None
    assert read(driver, "b", step="dependency:a") == chunks
    (step,) = driver.machine.answer(GetSteps("b")).steps
    (told,) = driver.machine.answer(ListTasks(TaskFilter(type="told"))).tasks
    assert step.result_bytes == json.loads(told.payload)["result_bytes"] == 65 * CHUNK_BYTES


def test_other_bodies_are_one_chunk(driver):
    driver.worker()
    driver.submit("a", notify=Notify("told"))
    assert read(driver, is_result=True) == ()

    driver.complete("a", result=CHUNKS[0])

    (told,) = driver.leases()
    assert read(driver, is_result=True) == CHUNKS[:1]
    assert read(driver, told.task_id) == (told.payload,)


def test_an_archived_task_keeps_its_large_values():
    driver = Archiving()
    driver.worker(slots=2, takes_large=True)
    ticket = upload(driver)
    submit(driver, ticket)
    submit(driver, upload(driver), "b")
    complete(driver, upload(driver, chunks=CHUNKS[1:]))
    driver.fail("b", retry=False)
    driver.submit("c", "d")  # They fill the two blocks.
    driver.complete("c")
    driver.fail("d", retry=False)
    driver.after(1_000)
    driver.machine = copy_of(driver.machine)

    assert [driver.is_archived(each) for each in "ab"] == [True, True]
    assert (read(driver), read(driver, is_result=True)) == (CHUNKS, CHUNKS[1:])
    assert submit(driver, ticket).tasks[0].is_duplicate
    driver.do(Retry("b"))
    assert [lease.payload_bytes for lease in driver.leases()] == [2_003]


def test_only_the_chunks_of_a_result_need_access_to_a_task():
    scope = COMMANDS[AddChunk].scope

    assert scope(AddChunk("", "u", 0, b"x")) == ()
    assert scope(AddChunk("", "u", 0, b"x", "a")) == (UsesTask("a"),)


def test_uploaded_data_can_be_read_as_a_whole(driver):
    submit(driver, upload(driver))
    state = driver.machine.state

    assert state.answer(read_whole, state.task("a").payload, {}) == b"".join(CHUNKS)

"""The text about a result's unset fields goes wherever the result goes."""

import msgpack

from quorate.base.values.new_task import Notify
from quorate.base.values.payloads import MSGPACK, unset_of
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.tasks.commands import Complete, CompleteBatch
from quorate.cluster.state_machine.uploads.queries import GetChunk
from tests.cluster.state_machine.archive.archiving import TINY
from tests.cluster.state_machine.workflows.conftest import Leader, WorkflowDriver

RESULT = msgpack.packb({"name": "Ann"})


def complete(driver, task_id, unset=b"marks", **options):
    token = driver.start(task_id, **options).token
    driver.do(Complete(task_id, token, RESULT, MSGPACK, unset=unset))


def test_a_dependant_gets_it_and_a_snapshot_keeps_it():
    driver = WorkflowDriver()
    driver.put("a")
    driver.put("b", depends_on=("a",))

    complete(driver, "a")
    driver.reload()

    (step,) = driver.steps("b").values()
    assert unset_of(step.content_type) == unset_of(driver.task("a").result_content_type) == "marks"


def test_a_chunk_and_a_notification_have_the_plain_content_type():
    driver = WorkflowDriver()

    complete(driver, "a", notify=Notify("hook"))

    chunk = driver.machine.answer(GetChunk("a", 0, is_result=True))
    assert (chunk.content, chunk.content_type, chunk.unset) == (RESULT, MSGPACK, "marks")
    assert msgpack.unpackb(driver.listed(type="hook")[0].payload)["result"] == {"name": "Ann"}


def test_each_result_of_a_batch_has_its_own():
    driver = WorkflowDriver()
    results = tuple((each, driver.start(each).token, RESULT) for each in "ab")

    driver.do(CompleteBatch(results, MSGPACK, unset=((1, b"marks"),)))

    assert [unset_of(driver.task(each).result_content_type) for each in "ab"] == ["", "marks"]


def test_it_counts_towards_the_memory():
    plain, marked = WorkflowDriver(), WorkflowDriver()

    complete(plain, "a", unset=None)
    complete(marked, "a", unset=b"m" * 1_000)

    assert marked.machine.state.bytes_used == plain.machine.state.bytes_used + 1_000


def test_the_archive_keeps_it():
    driver = Leader()
    driver.do(SetArchive(TINY))
    for task_id in "abcd":
        complete(driver, task_id)

    driver.left_after(TINY.after_ms)

    assert driver.is_archived("a")
    assert unset_of(driver.task("a").result_content_type) == "marks"

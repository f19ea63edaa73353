"""One query or log entry does a bounded amount of work, however hard its tasks are to examine."""

import msgpack
import pytest

from quorate.base.values.new_task import NewTask
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import RaiseVersion
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.causes import ListCauses
from quorate.cluster.state_machine.read_only.searches.queries import CountTasks, ListTasks
from quorate.cluster.state_machine.records.error_filters import ErrorFilter
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import Offer
from quorate.cluster.state_machine.scheduling.queries import ListWorkers
from quorate.cluster.state_machine.tasks.commands import Complete, Submit
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.forms import sources_only
from tests.steps import counting_steps

DELETE = OperationKind.DELETE
NUMBERS = {"payload": msgpack.packb([0] * 20_000), "content_type": "application/msgpack"}
TYPES = tuple(f"t{number}" for number in range(1_000))


def ids(count):
    return [str(number) for number in range(count)]


@pytest.mark.parametrize(
    ("error", "count", "most"),
    [("1 " * 1_024, 50, 40), (" " * 1_000_000, 4, 2)],
    ids=["words", "blanks"],
)
def test_a_step_examines_few_long_errors(driver, error, count, most):
    driver.worker(slots=count)
    driver.submit(*ids(count))
    for task_id in ids(count):
        driver.fail(task_id, error=error, retry=False)

    (share,) = driver.machine.answer(ListCauses()).shares
    wanted = TaskFilter(error=ErrorFilter(share.cause.group))
    page = driver.machine.answer(ListTasks(wanted, count))
    counted = driver.machine.answer(CountTasks(DELETE, wanted))

    assert 0 < len(page.tasks) == counted.matching <= most
    assert len(share.times) <= 32  # It examines so many at once.


@pytest.mark.parametrize(("text", "examined"), [("7", 4), ("absent", 30)])
def test_a_step_unpacks_few_large_payloads(driver, text, examined):
    driver.submit(*ids(30), **NUMBERS)

    page = driver.machine.answer(ListTasks(TaskFilter(text=text), 50))

    assert 31 - (page.next or 1) == examined


@pytest.mark.parametrize(("version", "is_finished"), [(3, True), (NEWEST_VERSION, False)])
def test_an_entry_of_a_bulk_action_unpacks_few_large_payloads(version, is_finished):
    driver = Driver(3)
    driver.submit(*ids(30), **NUMBERS)  # These stay inline after the upgrade.
    driver.do(RaiseVersion(version))

    driver.do(ActOnTasks("o", DELETE, TaskFilter(text="0")))

    operation = driver.machine.answer(GetOperation("o"))
    assert operation.is_finished is is_finished
    assert operation.done == (30 if is_finished else 4)


@sources_only
def test_a_filter_with_many_pairs_passes_once_over_the_metadata():
    class Name(str):
        __slots__ = ()
        __hash__ = str.__hash__

        def __eq__(self, other):
            compared.append(other)
            return str.__eq__(self, other)

    compared = []
    meta = tuple((f"{number:02}", "v") for number in range(64))
    task = NewTask.of(id="a", type="t", payload=b"", content_type="json", meta=meta)
    wanted = TaskFilter(meta=tuple((Name(name), value) for name, value in meta[-16:]))

    assert wanted.select([task]) == [task]
    assert len(compared) <= 2 * len(meta)


@pytest.mark.parametrize("others", [0, 1])
def test_a_lease_does_not_look_up_every_type_of_the_worker(driver, others):
    kinds = ["unserved"] * others + list(TYPES[:20])
    driver.do(Submit(tuple(NewTask.of(id=t, type=t, payload=b"", content_type="") for t in kinds)))
    driver.register(slots=20, types=TYPES)

    with counting_steps() as steps:
        driver.do(Offer("w", 1, 20, is_standing=True))

    assert driver.held() == list(TYPES[:20])
    assert steps.total < 15_000


def test_a_step_examines_fewer_tasks_for_several_pairs_of_metadata(driver):
    driver.submit(*ids(2_000))

    one = driver.machine.answer(CountTasks(DELETE, TaskFilter(meta=(("a", "v"),))))
    two = driver.machine.answer(CountTasks(DELETE, TaskFilter(meta=(("a", "v"), ("b", "v")))))

    assert one.next is None
    assert two.next is not None


def test_unpacking_a_result_counts_like_unpacking_a_payload(driver):
    driver.worker(slots=6)
    driver.submit(*ids(6))
    for task_id in ids(6):
        driver.do(Complete(task_id, driver.token(task_id), *NUMBERS.values()))

    page = driver.machine.answer(ListTasks(TaskFilter(text="0"), 50))

    assert len(page.tasks) == 4


def test_a_worker_gets_no_task_of_other_types_however_many_it_has(driver):
    driver.submit("a", type="unserved")

    driver.worker(types=TYPES)

    assert driver.held() == []


@pytest.mark.slow
def test_a_page_has_fewer_workers_if_they_have_many_types(driver):
    types = tuple(ids(100_000))
    for worker_id in ids(4):
        driver.register(worker_id, types=types)

    page = driver.machine.answer(ListWorkers())

    assert (len(page.workers), page.next is None) == (3, False)


@sources_only
def test_a_step_unpacks_no_payload_to_learn_whether_more_tasks_follow(driver):
    def steps_of_search():
        with counting_steps() as steps:
            driver.machine.answer(ListTasks(TaskFilter(text="7"), 50))
        return steps.total

    large = NUMBERS | {"payload": msgpack.packb([b""] * 1_000 + ["x" * 100_000])}
    driver.submit("a", **large)
    alone = steps_of_search()
    driver.submit("b", **large)

    assert 1_000 < steps_of_search() < 1.5 * alone

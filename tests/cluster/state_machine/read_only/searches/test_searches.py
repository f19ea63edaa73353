"""Searches: filters, and their steps."""

from quorate.base.values.new_task import TypeOptions
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches import causes
from quorate.cluster.state_machine.read_only.searches import queries as task_queries
from quorate.cluster.state_machine.read_only.searches.causes import ListCauses
from quorate.cluster.state_machine.read_only.searches.queries import CountTasks, ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions


def failed(driver, *errors, **fields):
    """Tasks that failed with these errors, one after the other."""
    for number, error in enumerate(errors):
        task_id = f"{fields.get('type', 't')}{number}"
        driver.submit(task_id, **fields)
        driver.after(1_000)
        driver.fail(task_id, error=error, retry=False)


def all_steps(driver, make):
    """Run a paginated query to its end, and return all its pages."""
    answers = [driver.machine.answer(make(None))]
    while answers[-1].next is not None:
        answers.append(driver.machine.answer(make(answers[-1].next)))
    return answers


def test_a_search_by_meta_finds_what_tasks_and_their_types_carry(driver):
    driver.do(SetTypeOptions((), (TypeOptions("pay", meta=(("team", "finance"),)),)))
    driver.submit("own", meta=(("customer", "7"), ("team", "finance")))
    driver.submit("other", meta=(("customer", "8"),))
    driver.submit("of-type", type="pay", left_out=0b1_1111_1111)

    def found(*meta):
        return [view.id for view in driver.machine.answer(ListTasks(TaskFilter(meta=meta))).tasks]

    assert found(("team", "finance")) == ["of-type", "own"]
    assert found(("team", "finance"), ("customer", "7")) == ["own"]
    assert found(("customer", "finance")) == []


def test_a_search_by_tenant_or_key_finds_their_tasks(driver):
    driver.submit("a", tenant="acme", key="k")
    driver.submit("b", tenant="umbrella")
    driver.submit("c", key="k")

    def found(**wanted):
        return [view.id for view in driver.machine.answer(ListTasks(TaskFilter(**wanted))).tasks]

    assert found(tenant="acme") == ["a"]
    assert found(key="k") == ["c", "a"]
    assert found(tenant="umbrella", key="k") == []


def test_a_step_searches_a_limited_number_of_bytes(driver, monkeypatch):
    driver.worker()
    failed(driver, "a", "a", payload=b"x" * 1_000)
    monkeypatch.setattr(causes, "EXAMINED_MAX", 4)
    monkeypatch.setattr(task_queries, "EXAMINED_MAX", 4)
    wanted = TaskFilter(text="a")

    failures = all_steps(driver, lambda cursor: ListCauses(wanted, cursor))
    pages = all_steps(driver, lambda cursor: ListTasks(wanted, cursor=cursor))
    counts = all_steps(driver, lambda cursor: CountTasks(OperationKind.RETRY, wanted, cursor))

    assert [len(each.shares) for each in failures] == [1, 1, 0]
    assert [[task.id for task in page.tasks] for page in pages] == [["t1"], ["t0"], []]
    assert sum(each.matching for each in counts) == 2
    assert len(counts) == 3


def test_a_task_that_never_ran_has_no_worker_and_no_end(driver):
    driver.submit("waits")

    for wanted in ({"worker_id": "w"}, {"finished_before_ms": 1 << 50}, {"finished_from_ms": 0}):
        assert driver.machine.answer(ListTasks(TaskFilter(**wanted))).tasks == ()


def test_tasks_are_found_by_their_worker_and_in_pages(driver):
    driver.worker(slots=3)
    driver.submit(*"abcd")
    wanted = TaskFilter(worker_id="w")

    pages = all_steps(driver, lambda cursor: ListTasks(wanted, 2, cursor))

    assert [[task.id for task in page.tasks] for page in pages] == [["c", "b"], ["a"]]

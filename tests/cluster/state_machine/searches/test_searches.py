"""Searches: filters, their steps, and groups of failures."""

from quorate.cluster.state_machine.new_task import TypeOptions
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.searches import failures as failure_queries
from quorate.cluster.state_machine.searches import queries as task_queries
from quorate.cluster.state_machine.searches.failures import (
    FAILURE_STEP_MS,
    FAILURE_STEPS,
    ListFailures,
)
from quorate.cluster.state_machine.searches.queries import CountTasks, ListTasks


def failed(driver, *errors, **fields):
    """Tasks that failed with these errors, one after the other."""
    for number, error in enumerate(errors):
        task_id = f"{fields.get('type', 't')}{number}"
        driver.submit(task_id, **fields)
        driver.after(1_000)
        driver.fail(task_id, error=error, retry=False)


def groups(driver, cursor=None, **wanted):
    answer = driver.machine.answer(ListFailures(TaskFilter(**wanted), cursor))
    return [(each.type, each.error, each.failures) for each in answer.groups], answer.next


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


def test_failures_are_grouped_by_type_and_pattern(driver):
    driver.worker()
    failed(driver, "\n broken: 'a'\n1", "other", "broken: 'b'\n2", "x" * 1_000)
    failed(driver, "other 1", type="u")

    found = driver.machine.answer(ListFailures()).groups

    assert [(each.type, each.error, each.failures) for each in found] == [
        ("u", "other 1", 1),
        ("t", "x" * 256, 1),
        ("t", "broken: …", 2),
        ("t", "other", 1),
    ]
    assert (found[2].first_ms, found[2].last_ms) == (1_001_000, 1_003_000)
    assert found[2].task_id == "t2"
    assert groups(driver, text="other", type="t") == ([("t", "other", 1)], None)


def test_all_members_of_a_group_and_no_others_are_found_by_its_pattern(driver):
    driver.worker()
    failed(driver, "no file 1.jpg", "no file", "no file 2.jpg\nnow", "other")
    failed(driver, "no file 3.jpg", type="u")
    group = driver.machine.answer(ListFailures(TaskFilter(type="t"))).groups[1]
    wanted = TaskFilter(type="t", error=group.pattern)

    found = driver.machine.answer(ListTasks(wanted)).tasks

    assert [task.id for task in found] == ["t2", "t0"]
    assert driver.machine.answer(CountTasks(OperationKind.RETRY, wanted)).matching == 2
    assert groups(driver, **wanted._asdict()) == ([("t", "no file ….jpg", 2)], None)


def test_failures_are_counted_in_steps_of_time(driver):
    driver.worker()
    failed(driver, "a", "a")
    driver.after(FAILURE_STEP_MS)
    driver.worker("w2")
    failed(driver, "a", type="u")
    last_ms = driver.machine.answer(ListFailures()).groups[0].last_ms

    def steps(until_ms):
        found = driver.machine.answer(ListFailures(until_ms=until_ms)).groups
        assert {len(each.steps) for each in found} == {FAILURE_STEPS}
        return [(each.type, each.steps[-3:]) for each in found]

    assert steps(last_ms + 1) == [("u", (0, 0, 1)), ("t", (0, 2, 0))]
    assert steps(last_ms + FAILURE_STEP_MS) == [("u", (0, 0, 1)), ("t", (2, 0, 0))]
    assert steps(last_ms + 1 + FAILURE_STEP_MS) == [("u", (0, 1, 0)), ("t", (2, 0, 0))]
    assert steps(last_ms + FAILURE_STEPS * FAILURE_STEP_MS)[1] == ("t", (0, 0, 0))
    # The query's time is earlier than the failures, as if the caller's clock were behind.
    assert steps(0) == [("u", (0, 0, 1)), ("t", (0, 0, 2))]


def test_failures_are_counted_in_several_answers(driver, monkeypatch):
    driver.worker()
    failed(driver, "a 1", "b", "a 2")
    monkeypatch.setattr(failure_queries, "EXAMINED_MAX", 2)

    answers = all_steps(driver, lambda cursor: ListFailures(cursor=cursor))

    found = [group for answer in answers for group in answer.groups]
    assert [(each.error, each.failures) for each in found] == [("a 2", 1), ("b", 1), ("a 1", 1)]
    joined = failure_queries.joined(found[0], found[2])
    assert (joined.error, joined.failures, joined.steps[-1]) == ("a …", 2, 2)
    assert (joined.first_ms, joined.last_ms) == (found[2].first_ms, found[0].last_ms)


def test_a_step_searches_a_limited_number_of_bytes(driver, monkeypatch):
    driver.worker()
    failed(driver, "a", "a", payload=b"x" * 1_000)
    monkeypatch.setattr(failure_queries, "EXAMINED_MAX", 4)
    monkeypatch.setattr(task_queries, "EXAMINED_MAX", 4)
    wanted = TaskFilter(text="a")

    failures = all_steps(driver, lambda cursor: ListFailures(wanted, cursor))
    pages = all_steps(driver, lambda cursor: ListTasks(wanted, cursor=cursor))
    counts = all_steps(driver, lambda cursor: CountTasks(OperationKind.RETRY, wanted, cursor))

    assert [len(each.groups) for each in failures] == [1, 1]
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

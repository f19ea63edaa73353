"""Submitting a unique task again creates no second task while the first one's uniqueness lasts."""

from quorate.base.values.new_task import NewTask, Unique, UniqueAmong
from quorate.cluster.state_machine.tasks.commands import Cancel, Retry, Submit

WAITING = Unique(b"d", UniqueAmong.WAITING)
UNFINISHED = Unique(b"d", UniqueAmong.UNFINISHED)
HOUR = Unique(b"d", UniqueAmong.RECENT, 3_600_000)


def submitted(driver, *ids, **fields):
    """The ids in the reply, one for each submitted task."""
    return [each.task_id for each in driver.submit(*ids, **fields).tasks]


def test_one_may_wait_while_another_runs(driver):
    driver.worker()

    assert submitted(driver, "a", unique=WAITING) == ["a"]
    assert submitted(driver, "b", unique=WAITING) == ["b"]
    assert submitted(driver, "c", unique=WAITING) == ["b"]
    assert driver.find("c") is None


def test_an_unfinished_task_counts_until_its_end(driver):
    driver.worker()
    driver.submit("a", unique=UNFINISHED)

    assert submitted(driver, "b", unique=UNFINISHED) == ["a"]
    driver.fail("a")
    assert submitted(driver, "b", unique=UNFINISHED) == ["a"]
    driver.after(10_000)
    driver.complete("a")
    assert submitted(driver, "b", unique=UNFINISHED) == ["b"]


def test_a_recent_task_counts_even_if_it_has_ended(driver):
    driver.worker()
    driver.submit("a", unique=HOUR)
    driver.complete("a")

    driver.after(3_599_999)
    assert submitted(driver, "b", unique=HOUR) == ["a"]
    driver.after(1)
    assert submitted(driver, "b", unique=HOUR) == ["b"]


def test_the_newest_submission_counts_if_periods_differ(driver):
    driver.worker()
    driver.submit("a", unique=HOUR)
    driver.complete("a")
    driver.after(120_000)
    driver.worker("w2")

    assert submitted(driver, "b", unique=HOUR._replace(period_ms=60_000)) == ["b"]
    driver.complete("b")
    assert submitted(driver, "c", unique=HOUR) == ["b"]


def test_the_second_of_two_equal_tasks_in_a_batch_is_the_first(driver):
    assert submitted(driver, "a", "b", unique=UNFINISHED) == ["a", "a"]


def test_a_retry_never_fails_for_its_successor(driver):
    driver.submit("a", unique=UNFINISHED)
    driver.do(Cancel("a"))
    driver.submit("b", unique=UNFINISHED)

    driver.do(Retry("a"))

    assert (driver.status("a"), driver.status("b")) == ("pending", "pending")
    assert submitted(driver, "c", unique=UNFINISHED) == ["b"]


def test_a_repeated_submission_is_still_the_same_task(driver):
    driver.submit("a", unique=WAITING)
    driver.worker()

    reply = driver.submit("a", unique=WAITING).tasks[0]

    assert (reply.task_id, reply.is_duplicate) == ("a", True)


def test_equal_tasks_of_different_queues_are_different(driver):
    own_key = UNFINISHED._replace(in_queue=False)

    assert submitted(driver, "a", unique=UNFINISHED) == ["a"]
    assert submitted(driver, "b", unique=UNFINISHED, queue="other") == ["b"]
    assert submitted(driver, "c", unique=own_key) == ["c"]
    assert submitted(driver, "d", unique=own_key, queue="other") == ["d"]


def test_a_task_that_equals_only_a_duplicate_of_its_batch_is_new(driver):
    driver.submit("old", unique=UNFINISHED)
    driver.after(3_600_000)
    tasks = [
        NewTask.of(name, "t", b"{}", "json", unique=unique)
        for name, unique in (("a", UNFINISHED), ("b", HOUR))
    ]

    reply = driver.do(Submit(tuple(tasks)))

    assert [each.task_id for each in reply.tasks] == ["old", "b"]
    assert driver.status("b") == "pending"

"""The gateway copies the response for a new task from that of another with the same likeness."""

from quorate.base.values.new_task import NewTask
from quorate.cluster.state_machine.read_only.searches.queries import likeness
from quorate.cluster.state_machine.tasks.commands import Submit


def likenesses(driver, *options):
    news = [NewTask.of(str(n), "t", b"%d" % n, "json", **each) for n, each in enumerate(options)]
    driver.do(Submit(tuple(news)))
    return [likeness(driver.machine.state, new) for new in news]


def test_tasks_are_alike_unless_they_wait_for_something_of_their_own(driver):
    plain, keyed, urgent, *others = likenesses(
        driver, {}, {"key": "k"}, {"priority": 9}, {"key": "k"}, {"delay_ms": 1}
    )

    assert plain == keyed != urgent
    assert others == [None, None]


def test_a_running_task_is_like_no_other(driver):
    driver.worker("w")

    assert likenesses(driver, {}) == [None]

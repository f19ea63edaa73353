"""Pages leave out what the reader may not see, and their cursors do not name it."""

import pytest

from quorate.base.values.new_task import NewTask
from quorate.cluster.state_machine import paging
from quorate.cluster.state_machine.read_only.searches.queries import ListTasks
from quorate.cluster.state_machine.scheduling.queries import ListQueues
from quorate.cluster.state_machine.tasks.commands import Submit


@pytest.mark.parametrize(
    ("records", "limit", "page"),
    [
        ("aBcD", 1, (["B"], "B")),
        ("aBcDe", 9, (["B"], "B")),
        ("abcD", 9, ([], "c")),
        ("aBc", 9, (["B"], None)),
        ("aB", 1, (["B"], None)),
        ("ab", 1, ([], None)),
    ],
)
def test_a_cursor_names_an_unwanted_record_only_if_the_page_is_empty(
    monkeypatch, records, limit, page
):
    monkeypatch.setattr(paging, "EXAMINED_MAX", 3)

    assert paging.page_of(iter(records), limit, key=str, is_wanted=str.isupper) == page


def test_lists_leave_out_the_queues_that_the_reader_does_not_see(driver):
    driver.entry(Submit(tuple(NewTask.of(name, "t", b"", "json", queue=name) for name in "aBcD")))

    tasks = driver.machine.answer(ListTasks(limit=2, sees=str.isupper))
    queues = driver.machine.answer(ListQueues(sees=str.isupper))

    assert ([task.id for task in tasks.tasks], tasks.next) == (["D", "B"], None)
    assert ([queue.name for queue in queues.queues], queues.next) == (["B", "D"], None)

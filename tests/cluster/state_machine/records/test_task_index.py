"""The task index: all tasks in the order of submission, on pages that a search can skip."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.base.values.new_task import TaskSpec
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.task_index import PAGE_BITS, Listing
from quorate.cluster.state_machine.records.tasks import EntryStamp, Task, TaskRun

NUMBERS = 1 << PAGE_BITS
STATUSES = (TaskStatus.PENDING, TaskStatus.PROCESSING, TaskStatus.COMPLETED)


def a_task(number, status=TaskStatus.PENDING, queue="q", type_="t", worker_id=None):
    spec = StateMachine().state.open_spec(TaskSpec(type_, "json", queue))
    task = Task(f"t{number}", b"", spec, None, status, EntryStamp(1, 1, 0, 0), number)
    task.run = None if worker_id is None else TaskRun(worker_id=worker_id)
    return task


def filled(*tasks):
    listing = Listing()
    for task in tasks:
        listing.extend([task])
    return listing


def found(listing, number=10**9, **wanted):
    looks = listing.before(number, TaskFilter(**wanted))
    return [task.number for _, task in looks if task is not None]


tasks = st.builds(
    a_task,
    st.integers(1, 5 * NUMBERS),
    st.sampled_from(STATUSES),
    st.sampled_from("pq"),
    st.sampled_from("tu"),
    st.sampled_from([None, "v", "w"]),
)
wanted = st.builds(
    TaskFilter,
    status=st.none() | st.sampled_from(STATUSES),
    queue=st.none() | st.sampled_from("pq"),
    type=st.none() | st.sampled_from("tu"),
    worker_id=st.none() | st.sampled_from("vw"),
    # Without this, Hypothesis would also fill the optional fields.
    **{name: st.just(getattr(TaskFilter(), name)) for name in TaskFilter._fields[4:]},
)


@pytest.mark.slow
@given(
    st.lists(tasks, max_size=20, unique_by=lambda task: task.number),
    st.lists(st.sampled_from(STATUSES), max_size=20),
    st.integers(0, 10),
    st.integers(0, 6 * NUMBERS),
    wanted,
)
def test_a_list_finds_what_is_there_newest_first(tasks, moves, gone, number, wanted):
    tasks = sorted(tasks, key=lambda task: task.number)
    listing = filled(*tasks)
    for task, status in zip(tasks, moves, strict=False):
        before, task.status = task.status, status
        listing.moved(task, before)
    for task in tasks[gone::2]:
        listing.remove(task)
    left = [task for task in tasks if task not in tasks[gone::2]]

    looks = list(listing.before(number, wanted))
    searched = [look.task for look in listing.search(number, wanted) if look.task]
    upwards = [look.task for look in listing.search_oldest_first(number, wanted) if look.task]

    assert list(listing) == left
    assert searched == [task for _, task in looks if task is not None]
    assert upwards == [task for task in left if task.number > number and wanted.select([task])]
    assert [task for _, task in looks if task is not None] == [
        task for task in reversed(left) if task.number < number and wanted.select([task])
    ]
    bounds = [bound for bound, _ in looks]
    assert bounds == sorted(bounds, reverse=True)


@pytest.mark.slow
def test_a_page_without_what_is_looked_for_is_one_look():
    listing = filled(*(a_task(number) for number in range(3 * NUMBERS)))
    rare = a_task(3 * NUMBERS, TaskStatus.FAILED, "rare", "rare")
    listing.extend([rare])

    for wanted in ({"status": TaskStatus.FAILED}, {"queue": "rare"}, {"type": "rare"}):
        looks = list(listing.before(4 * NUMBERS, TaskFilter(**wanted)))
        assert looks == [
            (3 * NUMBERS, rare),
            (2 * NUMBERS, None),
            (NUMBERS, None),
            (0, None),
        ]


def test_a_page_is_passed_over_once_what_was_there_has_moved_or_gone():
    listing = filled(a_task(1), a_task(2), a_task(3, queue="other"))
    first, second, third = listing
    first.status = second.status = TaskStatus.COMPLETED
    listing.moved(first, TaskStatus.PENDING)
    listing.moved(second, TaskStatus.PENDING)
    listing.remove(third)

    assert list(listing.before(9, TaskFilter(status=TaskStatus.PENDING))) == [(0, None)]
    assert list(listing.before(9, TaskFilter(queue="other"))) == [(0, None)]
    assert found(listing, status=TaskStatus.COMPLETED) == [2, 1]


def test_a_page_without_tasks_is_none():
    task = a_task(NUMBERS)
    listing = filled(a_task(1), task)
    listing.remove(task)

    assert [page.number for page in listing.pages()] == [0]


def test_tasks_are_found_by_the_version_of_the_code_that_ran_them():
    old, new, waiting = a_task(1, worker_id="w"), a_task(2, worker_id="w"), a_task(3)
    new.run.code_version = "v2"

    assert found(filled(old, new, waiting), code_version="v2") == [2]

"""All tasks in the order of submission, with fast filters.

The tasks are divided into pages, each of which covers a range of task numbers. Each page counts its
tasks by status, queue and type, so a filtered search skips pages without a match.

The pages cost about one pointer of memory per task. A separate index for each filter field would
cost one pointer per task in every index, and tasks would have to be moved between indexes.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from operator import attrgetter
from typing import Final, NamedTuple, TypeVar

from quorate.base.values.new_task import NO_EXTRAS
from quorate.cluster.state_machine.model import FAILED, RETRYING, TaskStatus
from quorate.cluster.state_machine.records.error_groups import Cause
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.sorted_records import Ordered

PAGE_BITS: Final = 9  # A page covers 512 consecutive task numbers.

_number = attrgetter("number")

K = TypeVar("K")


class SearchStep(NamedTuple):
    """One step of a search."""

    cursor: int  # The task number from which the search continues.
    # The cost of the step, where 1 is the cost of checking one task against simple filters.
    examined: int
    task: Task | None  # A task that matches.
    # The further cost of a long error, of unpacking, or of much metadata. It is kept apart from
    # `examined`, because bulk actions ignore it before version 4.
    surcharge: int = 0


class Page:
    """The tasks with numbers in one range, in order, and their counts by status, queue and type."""

    __slots__ = ("number", "queues", "statuses", "tasks", "types")

    def __init__(self, number: int) -> None:
        self.number = number
        self.tasks: list[Task] = []
        self.statuses: dict[TaskStatus, int] = dict.fromkeys(TaskStatus, 0)
        # Counts that reach zero are removed from `queues` and `types`.
        self.queues: dict[str, int] = {}
        self.types: dict[str, int] = {}

    def may_have(self, filter_: TaskFilter) -> bool:
        """False if no task on this page matches; True if one may match."""
        return (
            (filter_.status is None or filter_.takes_paused or self.statuses[filter_.status] > 0)
            and (filter_.queue is None or filter_.queue in self.queues)
            and (filter_.type is None or filter_.type in self.types)
            and self._overlaps_period(filter_)
        )

    def _overlaps_period(self, filter_: TaskFilter) -> bool:
        """Whether tasks on this page may have been created in the wanted period."""
        earliest, before = filter_.created_from_ms, filter_.created_before_ms
        return (earliest is None or self.tasks[-1].created.wall_ms >= earliest) and (
            before is None or self.tasks[0].created.wall_ms < before
        )


class Listing:
    """All pages that contain tasks."""

    __slots__ = ("_order", "_pages", "causes", "children", "failed_children", "paused")

    def __init__(self) -> None:
        self._pages: dict[int, Page] = {}
        self._order: Ordered[Page] = Ordered(_number)
        self.children: dict[str, list[Task]] = {}  # In order, by the id of their parent.
        self.failed_children: dict[int, Task] = {}  # By number, in no particular order.
        # The number of pauses of each task that has one itself, in no particular order.
        self.paused: dict[Task, int] = {}
        # What queries have computed for failed and retrying tasks, by number. No rule may use it.
        self.causes: dict[int, Cause] = {}

    def __iter__(self) -> Iterator[Task]:
        """All tasks, in the order of submission."""
        for page in self._order:
            yield from page.tasks

    def pages(self) -> Iterator[Page]:
        """All pages, in order."""
        return iter(self._order)

    def before(self, number: int, filter_: TaskFilter) -> Iterator[tuple[int, Task | None]]:
        """The tasks with numbers below *number* that match, newest first.

        Each step examines one task or skips one page. It yields the task number to continue from,
        and the task if it matches or else None. Do not change tasks during the iteration.
        """
        for page in self._order.before((number >> PAGE_BITS) + 1):
            if not page.may_have(filter_):
                yield page.number << PAGE_BITS, None
                continue
            tasks = page.tasks
            for position in range(bisect_left(tasks, number, key=_number) - 1, -1, -1):
                task = tasks[position]
                yield task.number, task if filter_.select((task,)) else None

    def search(
        self, number: int, filter_: TaskFilter, sees: Callable[[str], bool] | None = None
    ) -> Iterator[SearchStep]:
        """Find the tasks with numbers below *number* that match, newest first.

        Each step either applies the simple filters to the rest of one page, or applies the slower
        `error` filter to one task. Do not change tasks during the iteration. The caller must apply
        the filters for content, which read bodies (`text_search.py`).

        The tasks of queues that *sees* rejects are not compared with the filters.
        """
        for page in self._order.before((number - 1 >> PAGE_BITS) + 1):
            start = page.number << PAGE_BITS
            if not page.may_have(filter_):
                yield SearchStep(start, 1, None)
                continue
            end = bisect_left(page.tasks, number, key=_number)
            tasks = visible(page.tasks[:end], sees)
            yield from with_error(reversed(filter_.select(tasks)), filter_)
            yield SearchStep(start, end, None, end * filter_.surcharge)

    def search_oldest_first(
        self, number: int, filter_: TaskFilter, sees: Callable[[str], bool] | None = None
    ) -> Iterator[SearchStep]:
        """Like `search`, but find the matching tasks with numbers above *number*, oldest first."""
        for page in self._order.after((number + 1 >> PAGE_BITS) - 1):
            last = ((page.number + 1) << PAGE_BITS) - 1
            if not page.may_have(filter_):
                yield SearchStep(last, 1, None)
                continue
            tasks = page.tasks[bisect_left(page.tasks, number + 1, key=_number) :]
            yield from with_error(filter_.select(visible(tasks, sees)), filter_)
            yield SearchStep(last, len(tasks), None, len(tasks) * filter_.surcharge)

    def children_after(self, parent: str, number: int) -> Iterator[Task]:
        """The tasks above *number* whose parent has this id. Do not change tasks meanwhile."""
        tasks = self.children.get(parent, [])
        for at in range(bisect_left(tasks, number + 1, key=_number), len(tasks)):
            yield tasks[at]

    def extend(self, tasks: Iterable[Task]) -> None:
        """Add tasks in order. Their numbers must be higher than those of all stored tasks."""
        page = None
        for task in tasks:
            number = task.number >> PAGE_BITS
            if page is None or page.number != number:
                page = self._pages.get(number) or self._open(number)
            page.tasks.append(task)
            spec = task.spec
            page.statuses[task.status] += 1
            page.queues[spec.queue] = page.queues.get(spec.queue, 0) + 1
            page.types[spec.type] = page.types.get(spec.type, 0) + 1
            if spec.is_child:
                insort(self.children.setdefault(_parent_of(task), []), task, key=_number)
                if task.status is FAILED:
                    self.failed_children[task.number] = task

    def insert(self, task: Task) -> list[Task]:
        """Add a task in order of number. Return its neighbours, on its page and the next pages."""
        self.extend([task])
        page = self._pages[task.number >> PAGE_BITS]
        page.tasks.pop()  # `extend` has updated the counts, but has put the task at the end.
        at = bisect_left(page.tasks, task.number, key=_number)
        neighbours = page.tasks[max(0, at - 1) : at + 1]
        page.tasks.insert(at, task)
        neighbours += [earlier.tasks[-1] for earlier in islice(self._order.before(page.number), 1)]
        return neighbours + [later.tasks[0] for later in islice(self._order.after(page.number), 1)]

    def _open(self, number: int) -> Page:
        page = self._pages[number] = Page(number)
        self._order.add(page)
        return page

    def moved(self, task: Task, before: TaskStatus) -> None:
        """Update the counts after *task* changed its status."""
        statuses = self._pages[task.number >> PAGE_BITS].statuses
        statuses[before] -= 1
        statuses[task.status] += 1
        if before is FAILED:
            self.causes.pop(task.number, None)
            self.failed_children.pop(task.number, None)
        elif before is RETRYING:
            self.causes.pop(task.number, None)
        if task.status is FAILED and task.spec.is_child:
            self.failed_children[task.number] = task

    def count_pause(self, task: Task, change: int) -> None:
        """Count a pause of *task* that begins (1) or ends (-1): see `pauses.py`."""
        if left := self.paused.pop(task, 0) + change:
            self.paused[task] = left

    def drain(self) -> Iterator[None]:
        """Remove all tasks, one page per step."""
        self.paused.clear()
        self.failed_children.clear()  # This frees no task, because the pages still have them.
        yield from self._order.drain()
        while self.children:
            for _ in range(min(len(self.children), 1 << PAGE_BITS)):
                self.children.popitem()
            yield
        while self._pages:
            self._pages.popitem()
            yield

    def remove(self, task: Task) -> None:
        """Remove a task."""
        if task.status is FAILED or task.status is RETRYING:
            self.causes.pop(task.number, None)
        if task.spec.is_child:
            self.failed_children.pop(task.number, None)
            siblings = self.children[_parent_of(task)]
            del siblings[bisect_left(siblings, task.number, key=_number)]
            if not siblings:
                del self.children[_parent_of(task)]
        page = self._pages[task.number >> PAGE_BITS]
        del page.tasks[bisect_left(page.tasks, task.number, key=_number)]
        if not page.tasks:
            del self._pages[page.number]
            self._order.remove(page)
            return
        page.statuses[task.status] -= 1
        _decrement(page.queues, task.spec.queue)
        _decrement(page.types, task.spec.type)


def visible(tasks: list[Task], sees: Callable[[str], bool] | None) -> list[Task]:
    """The *tasks* whose queues *sees* accepts. It is asked once for each queue."""
    if sees is None:
        return tasks
    seen = dict.fromkeys(filter(sees, {task.spec.queue: None for task in tasks}))
    return [task for task in tasks if task.spec.queue in seen]


def with_error(tasks: Iterable[Task], filter_: TaskFilter) -> Iterator[SearchStep]:
    """Check each task against the filter for errors, and yield a `SearchStep` for each task."""
    error = filter_.error
    for task in tasks:
        matches, work, surcharge = (True, 0, 0) if error is None else error.check(task)
        yield SearchStep(task.number, work, task if matches else None, surcharge)


def _parent_of(task: Task) -> str:
    return (task.extras or NO_EXTRAS).parent or ""


def _decrement(counts: dict[K, int], key: K) -> None:
    left = counts[key] - 1
    if left:
        counts[key] = left
    else:
        del counts[key]

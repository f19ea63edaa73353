"""The invariants of tasks, each checked by a full scan."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from quorate.base.values.constants import LOGS_BYTES_MAX, OUTPUT_BYTES_MAX
from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.memory.notification_space import Notifying, running_count
from quorate.cluster.state_machine.model import (
    DELIVERIES_KILLED_MAX,
    TaskStatus,
    by_sort_key,
    due_key,
)
from quorate.cluster.state_machine.records.tables import by_number
from quorate.cluster.state_machine.records.task_index import PAGE_BITS, Page
from quorate.cluster.state_machine.records.tasks import TaskRun, is_dead_letter
from quorate.cluster.state_machine.state import State, by_timeout
from quorate.cluster.state_machine.tasks import outcomes, transitions
from tests.cluster.state_machine.invariants import memory


def check(state: State) -> Iterator[str]:
    """Yield a message for each violated invariant."""
    for rule in (_counters, _memory, _tasks, _unstarted, _due, _timelines, _overruns, _dead):
        yield from rule(state)
    for page in state.tables.listing.pages():
        yield from _page(page)


def _counters(state: State) -> Iterator[str]:
    """The counters and the listing match the tables."""
    tables = state.tables
    tally = tables.tally
    archived = state.of(Archive).task_classes()
    counted = Counter(task.status for task in tables.tasks.values())
    counted.update(task_class.status for task_class in archived)
    for status, number in tally.by_status.items():
        if counted[status] != number:
            yield f"{number} tasks counted as {status}, expected {counted[status]}"
    ran = sum(sum(row.ran[1]) - row.failed_ever for row in tables.durations.rows())
    if ran > tally.completed_ever:
        yield f"{ran} completed runs counted by type, {tally.completed_ever} in total"
    expected = tally.submitted_ever - tally.removed_ever - len(archived)
    if expected != len(tables.tasks):
        yield f"the counters say {expected} tasks, the table has {len(tables.tasks)}"
    listed = [task.id for task in tables.listing]
    if listed != [task.id for task in sorted(tables.tasks.values(), key=by_number)]:
        yield "the listing does not match the tasks, or is out of order"
    for key, task in tables.tasks.items():
        if key != task.id:
            yield f"task {task.id} is stored under the key {key}"


def _memory(state: State) -> Iterator[str]:
    """The memory and reference counts are correct, and tasks of equal specs share one record."""
    ended = memory.bytes_ended(state)
    if state.bytes_ended != ended:
        yield f"bytes_ended is {state.bytes_ended}, expected {ended}"
    specs = Counter(task.spec.plain for task in state.all_tasks())
    if specs != {spec: shared.tasks for spec, shared in state.specs.shared.items()}:
        yield "the SharedSpec records do not match the tasks"
    for task in state.all_tasks():
        spec = task.spec
        if state.specs.shared.get(spec.plain) is not spec:
            yield f"task {task.id} has a copy of its SharedSpec instead of the shared record"
        tables = state.tables
        queue = tables.queues.by_name[spec.queue]
        if (spec.tables, spec.queue_record, spec.level) != (
            tables,
            queue,
            queue.level(spec.priority),
        ):
            yield f"the SharedSpec of task {task.id} refers to the wrong tables or queue"
    stamps = Counter(task.created for task in state.all_tasks())
    for task in state.all_tasks():
        if stamps[task.created] != task.created.tasks:
            yield (
                f"task {task.id}: its log entry counts {task.created.tasks} tasks, "
                f"expected {stamps[task.created]}"
            )


def _tasks(state: State) -> Iterator[str]:
    """The fields of each task match its status."""
    for task in state.all_tasks():
        run = task.run or TaskRun()
        if task.status.is_final != (run.finished_at_ms is not None):
            yield f"task {task.id} is {task.status}, but its end time is {run.finished_at_ms}"
        if (task.status is TaskStatus.RETRYING) != (run.retry_at_ms is not None):
            yield f"task {task.id} is {task.status}, but its retry time is {run.retry_at_ms}"
        if (run.lease_token or 0) > state.newest_token:
            yield f"task {task.id} has token {run.lease_token}, the newest is {state.newest_token}"
        if run.late_token is not None and task.status is not TaskStatus.PENDING:
            yield f"task {task.id} is {task.status}, but still accepts a lost worker's token"
        if run.late_token not in (None, run.lease_token):
            yield f"task {task.id}: late_token {run.late_token} is not its newest token"
        if run.attempts > task.spec.policy.max_attempts or run.killed > DELIVERIES_KILLED_MAX:
            yield (
                f"task {task.id} has {run.attempts} attempts and {run.killed} lost workers; "
                f"the limits are {task.spec.policy.max_attempts} and {DELIVERIES_KILLED_MAX}"
            )
        if run.attempts > run.deliveries:
            yield f"task {task.id}: {run.attempts} attempts, but {run.deliveries} deliveries"
        if (run.result is None) != (run.result_content_type is None):
            yield f"task {task.id} has a result without a content type, or the reverse"
        if (run.progress is None) != (run.progress_content_type is None):
            yield f"task {task.id} has progress without a content type, or the reverse"


def _unstarted(state: State) -> Iterator[str]:
    """A task that no worker can start fails after a limited number of tries."""
    for task in state.all_tasks():
        times = 0 if task.run is None else len(task.run.unstarted_by)
        times_max = outcomes.UNSTARTED_MAX if task.status.is_final else outcomes.UNSTARTED_MAX - 1
        if times > times_max:
            yield (
                f"task {task.id} is {task.status} after {times} failed starts, "
                f"but must fail after {outcomes.UNSTARTED_MAX}"
            )


def _due(state: State) -> Iterator[str]:
    """Each task has the timer and the timeout that its status requires."""
    timers: list[int] = []
    dated: list[int] = []
    timeouts = []
    for task in state.all_tasks():
        timer = transitions.timer_of(task)
        if timer != task.timer:
            yield f"task {task.id} has timer {task.timer} instead of {timer}"
        if timer is not None:
            is_date = task.is_dated and task.status is TaskStatus.SCHEDULED
            (dated if is_date else timers).append(timer)
        limit_ms = task.spec.policy.timeout_ms
        if task.status is TaskStatus.PROCESSING and limit_ms is not None and task.run is not None:
            since_ms = max(task.run.leased_at_ms or 0, task.run.stepped_at_ms)
            if not (task.run.awaits_start or task.run.is_overdue):
                timeouts.append(due_key(since_ms + limit_ms, task.number))
    if sorted(timers) != [task.timer for task in state.timers]:
        yield "the timers do not match the tasks"
    if sorted(dated) != [task.timer for task in state.dated]:
        yield "the timers in state.dated do not match the tasks"
    if sorted(timeouts) != [by_timeout(task) for task in state.timeouts]:
        yield "the timeouts do not match the running tasks"


def _timelines(state: State) -> Iterator[str]:
    """Each timeline is sorted and not too long, and its last entry has the task's status."""
    for task in state.tables.listing:
        if task.run is None:
            continue
        entries = list(event_history.entries(task.run.timeline))
        if len(entries) >= event_history.ENTRIES_MAX:
            yield (
                f"the timeline of task {task.id} has {len(entries)} entries, "
                f"expected fewer than {event_history.ENTRIES_MAX}"
            )
        positions = [task.created.index, *(entry.index for entry in entries), state.now.index]
        if positions != sorted(positions):
            yield f"the timeline of task {task.id} is not in order"
        if entries and entries[-1].status is not task.status:
            yield f"task {task.id} is {task.status}, but its timeline ends with {entries[-1].kind}"


def _overruns(state: State) -> Iterator[str]:
    """Queues know their overruns, and each overrun has a worker with a session."""
    overruns = list(state.flow.overruns.by_deadline)
    for queue in state.tables.queues:
        of_queue = [overrun for overrun in overruns if overrun.spec.queue_record is queue]
        locked = {overrun.key: overrun.task_id for overrun in of_queue if overrun.key is not None}
        retries = {overrun.task_id: None for overrun in of_queue if overrun.holds_retry}
        expected = len(of_queue), locked, retries
        if (queue.overruns, queue.overrun_keys, queue.overrun_tasks) != expected:
            yield f"queue {queue.name} does not match its overruns"
    if any(number not in state.sessions for number in state.flow.overruns.by_worker):
        yield "a worker without a session has overruns"


def _dead(state: State) -> Iterator[str]:
    """The dead letters are the failed tasks, in order and counted correctly."""
    tables, archived = state.tables, state.of(Archive).task_classes()
    failed = [task for task in tables.listing if is_dead_letter(task)]
    if list(tables.dead) != sorted(failed, key=by_sort_key):
        yield "the dead letters do not match the failed tasks in order"
    pairs = Counter((task.spec.queue, task.spec.type) for task in failed)
    pairs.update((class_.queue, class_.type) for class_ in archived if class_.is_dead)
    for (queue, type_), number in pairs.items():
        counted = tables.dead.count(queue=queue, type_=type_)
        if counted != number:
            where = f"{queue}, {type_}"
            yield f"{counted} dead letters counted for {where}; expected {number}"
    if tables.dead.count() != pairs.total():
        yield f"{tables.dead.count()} dead letters counted, expected {pairs.total()}"


def _page(page: Page) -> Iterator[str]:
    """A page contains only tasks with numbers in its range, and its counts match these tasks."""
    if any(task.number >> PAGE_BITS != page.number for task in page.tasks):
        yield f"page {page.number} of the listing has a task of another page"
    if (
        +Counter(page.statuses) != Counter(task.status for task in page.tasks)  # `+` drops zeros.
        or page.queues != Counter(task.spec.queue for task in page.tasks)
        or page.types != Counter(task.spec.type for task in page.tasks)
    ):
        yield f"page {page.number} of the listing has wrong counts"


def check_notifying(state: State) -> Iterator[str]:
    counted, found = state.of(Notifying).running, running_count(state)
    if counted != found:
        yield f"{counted} tasks with notify are counted as running, {found} found"


def check_output(state: State) -> Iterator[str]:
    for task in state.all_tasks():
        run = task.run or TaskRun()
        for name, stream, size_max in (
            ("output", run.output, OUTPUT_BYTES_MAX),
            ("logs", run.logs, LOGS_BYTES_MAX),
        ):
            if stream is not None and stream.size > size_max:
                yield f"task {task.id} has {stream.size} bytes of {name}, the limit is {size_max}"
            if stream is not None and stream.lease_token > (run.lease_token or 0):
                yield f"task {task.id} has {name} of lease {stream.lease_token}, which it never had"

"""The invariants of `DiskUse`, checked by a full scan."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.base.values import payloads
from quorate.cluster.state_machine.model import by_sort_key
from quorate.cluster.state_machine.records import disk_use
from quorate.cluster.state_machine.records.disk_use import HistoryKey
from quorate.cluster.state_machine.records.streams import bodies_size
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.store.records import Store
from quorate.cluster.state_machine.uploads.records import Uploads
from quorate.cluster.state_machine.workflows.records import Workflows


def check(state: State) -> Iterator[str]:
    """The counts and the histories match the bodies that the tasks refer to."""
    store = state.of(Store)
    used = store.kept.stored + store.evictable.stored
    used += sum(
        [payloads.stored_size(chunk) for upload in state.of(Uploads) for chunk in upload.chunks]
    )
    ended: dict[HistoryKey, list[Task]] = {}
    protected = 0
    for task in state.all_tasks():
        if task.run is not None and not _is_counted(task.run):
            yield f"task {task.id}: the stored bytes of its steps or streams are wrong"
        size = disk_use.task_bytes(task)
        used += size
        if task.status.is_final and state.protected.space_of(task) is not None:
            protected += size
        elif size and task.status.is_final:
            ended.setdefault(disk_use.history_key(task), []).append(task)
    sizes = {key: sum(map(disk_use.task_bytes, tasks)) for key, tasks in ended.items()}
    shared = [
        (disk_use.outcome_bytes(record.outcome), record.unfinished)
        for record in state.of(Workflows).shared.values()
    ]
    expected = {
        "bytes_used": used + sum([size for size, _ in shared]),
        "bytes_ended": store.evictable.stored
        + protected
        + sum(sizes.values())
        + sum([size for size, users in shared if not users]),
        "history_bytes": sum(sizes.values()),
        "history_tasks": sum(map(len, ended.values())),
    }
    disk = state.disk
    for name, value in expected.items():
        if getattr(disk, name) != value:
            yield f"disk.{name} is {getattr(disk, name)}, expected {value}"
    actual = {
        key: (history.size, history.count, [*history.tasks])
        for key, history in disk.histories.items()
    }
    histories = {
        key: (sizes[key], len(tasks), sorted(tasks, key=by_sort_key))
        for key, tasks in ended.items()
    }
    ranking = sorted(disk.histories.values(), key=disk_use.rank_of)
    if actual != histories or [*disk.ranking] != ranking:
        yield "the histories of the queues do not match the ended tasks with stored bodies"


def _is_counted(run: TaskRun) -> bool:
    steps = run.steps
    if steps is not None and steps.stored != sum(map(disk_use.step_bytes, steps.by_name.values())):
        return False
    streams = (run.output, run.logs)
    return all(stream is None or stream.stored == bodies_size(stream.spans) for stream in streams)

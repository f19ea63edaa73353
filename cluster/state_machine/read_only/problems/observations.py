"""What one node has seen of the running tasks and the workers. It is no part of the state.

The state does not say when a task last reported progress, so each node compares its observations.
It assumes that a task which has reported anything did so just before the node first saw that.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import Final, NamedTuple

from quorate.base.values import payloads
from quorate.cluster.state_machine.read_only.problems.census import CHUNK, Viewpoint, Work, chunks
from quorate.cluster.state_machine.records.ready.worker_groups import Profile
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task, steps_of
from quorate.cluster.state_machine.statistics.records import OPEN_ROWS_MAX, RANGES_MS, Key
from quorate.cluster.state_machine.tasks import leases

STARTING_MS: Final = 120_000  # An autoscaler or a deployment may need this long for a worker.
_LONG_STEP_MS: Final = 30_000
_RUN_WORK: Final = 4


class Running(NamedTuple):
    """A task that has a slot. Prefetched tasks have none."""

    task: Task
    worker_number: int
    ran_ms: int
    quiet_ms: int  # Since its start, or its last progress, output or step.
    is_assumed: bool  # Whether it may have been quiet for longer, before the node started.


class _Progress(NamedTuple):
    task_id: str
    marks: tuple[int, int, bytes]  # Of its steps, its output and its progress.
    since_ms: int


class Observations:
    """What one node remembers from one count to the next. Its times are cluster times."""

    def __init__(self) -> None:
        self._began_ms: int | None = None  # The time of the first observation.
        self._by_token: dict[int, _Progress] = {}  # Of each running task, by its lease token.
        self._served: dict[str, dict[Profile, int]] = {}  # When each queue had such workers.
        # The statistics lack the runs that end in a sleep or a wait. So this has the longest step
        # of each queue and type, and when it ended.
        self._steps: dict[Key, tuple[int, int]] = {}
        # By time and queue: how many workflows waited for a limit. See `limited_steps.py`.
        self.limited: dict[int, dict[str, int]] = {}

    def update(self, view: Viewpoint) -> Generator[int, None, list[Running]]:
        """Observe all queues, whatever the reader may see. Return the running tasks."""
        state, before = view.state, self._by_token
        if self._began_ms is None:
            self._began_ms = view.cluster_ms
        for chunk in chunks(list(before.values())):
            for earlier in chunk:
                self._note_step(view, earlier)
            yield len(chunk)
        running, by_token = [], {}
        for worker in list(state.tables.workers.values()):
            started = leases.running(state, worker)
            for token, task_id in started.items():
                task = state.tables.tasks[task_id]
                assert task.run is not None, "a running task must have a Run record"
                leased_ms, marks = task.run.leased_at_ms or 0, _marks_of(task)
                progress = before.get(token)
                if progress is None or progress.marks != marks:
                    since_ms = view.cluster_ms if any(marks) else leased_ms
                    progress = _Progress(task_id, marks, since_ms)
                by_token[token] = progress
                ran_ms, quiet_ms = view.cluster_ms - leased_ms, view.cluster_ms - progress.since_ms
                is_assumed = progress.since_ms == self._began_ms
                running.append(Running(task, worker.number, ran_ms, quiet_ms, is_assumed))
            yield 1 + _RUN_WORK * len(started)
        self._by_token = by_token
        yield from self._note_workers(view)
        return running

    def longest_step_ms(self, view: Viewpoint, key: Key) -> int:
        """The longest time that a workflow of this queue and type has needed for a step lately."""
        took_ms, ended_ms = self._steps.get(key, (0, 0))
        return took_ms if view.cluster_ms - ended_ms <= RANGES_MS[-1] else 0

    def last_served_ms(self, spec: SharedSpec) -> int | None:
        """When a worker for such tasks was last seen, if that was in the last minutes."""
        times = [
            seen_ms
            for (_, types, tags, *_), seen_ms in self._served.get(spec.queue, {}).items()
            if (not types or spec.type in types) and all(tag in tags for tag in spec.requires)
        ]
        return max(times, default=None)

    def _note_step(self, view: Viewpoint, before: _Progress) -> None:
        """If the task has changed a step after a long quiet time, record how long that took."""
        took_ms = view.cluster_ms - before.since_ms
        task = view.state.tables.tasks.get(before.task_id) if took_ms >= _LONG_STEP_MS else None
        if task is None or _marks_of(task)[0] <= before.marks[0]:
            return
        key = task.spec.queue, task.spec.type
        if took_ms >= self.longest_step_ms(view, key):
            # Store it as the newest item, and keep at most `OPEN_ROWS_MAX` items.
            self._steps.pop(key, None)
            newest = list(self._steps.items())[1 - OPEN_ROWS_MAX :]
            self._steps = {**dict(newest), key: (took_ms, view.cluster_ms)}

    def _note_workers(self, view: Viewpoint) -> Work:
        served: dict[str, dict[Profile, int]] = {}
        for queue, profiles in self._served.items():
            for profile, seen_ms in profiles.items():
                if view.cluster_ms - seen_ms < STARTING_MS:
                    served.setdefault(queue, {})[profile] = seen_ms
            yield len(profiles)
        for chunk in chunks(list(view.state.groups.by_profile)):
            for profile in chunk:
                queues, *_ = profile
                for queue in queues:
                    served.setdefault(queue, {})[profile] = view.cluster_ms
            yield CHUNK
        self._served = served


def _marks_of(task: Task) -> tuple[int, int, bytes]:
    """Values that change whenever *task* changes a step, emits output or reports progress."""
    run, steps = task.run, steps_of(task)
    step_changes = 0 if steps is None else len(steps.changes)
    output_end = 0 if run is None or run.output is None else run.output.end
    if run is None or run.progress is None:
        return step_changes, output_end, b""
    return step_changes, output_end, payloads.digest_of_chunks(payloads.chunks_of(run.progress))

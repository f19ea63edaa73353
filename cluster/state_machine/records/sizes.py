"""Memory estimates for each record.

The estimates are computed from the lengths of the fields, so they are the same on every node.
Nothing is measured at run time. The constants were measured with CPython 3.11 on 64-bit Linux
(`benchmarks/accounting.py`). Each constant covers a record's fields and its entries in tables and
sorted lists. Measure the constants again after adding a field.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.base.values.new_task import (
    SPEC_FIELDS_V3,
    TYPE_OPTIONS_FIELDS_V3,
    Extras,
    NewTask,
    TaskSpec,
    TypeOptions,
)
from quorate.base.values.payloads import INLINE_BYTES_MAX, Joined, Payload, unset_of
from quorate.base.values.rule_versions import STORED_FROM
from quorate.base.values.step_values import OPEN
from quorate.cluster.state_machine import event_history
from quorate.cluster.state_machine.model import FINAL, KeptException
from quorate.cluster.state_machine.records.steps import (
    Resumable,
    SharedOutcome,
    Step,
    StepOutcome,
    Steps,
)
from quorate.cluster.state_machine.records.streams import Stream
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.records.workers import Worker

BLOB_BYTES: Final = 40  # Overhead of a `bytes` object, including rounding.
STORED_BYTES: Final = 240  # A reference to a body, with its numbers and its digest.
JOINED_BYTES: Final = 110
TEXT_BYTES: Final = 56  # Overhead of a string.
PAIR_BYTES: Final = 64  # Size of a pair and of the reference to it in a tuple.

TASK_BYTES: Final = 337
TIMER_BYTES: Final = 100  # Additional size of a task with a start or expiry time.
RUN_BYTES: Final = 230
ENDED_BYTES: Final = 100  # Additional size of an ended task: its removal timer.
ENTRY_BYTES: Final = 100  # Size of one transition in a timeline.
EXTRAS_BYTES: Final = 140
UNSTARTED_BYTES: Final = 40  # Additional size of a task for each worker that could not start it.
# Size of one stored exception. `blob_bytes` gives the size of its description.
EXCEPTION_BYTES: Final = 180
TYPE_OPTIONS_BYTES: Final = 700
SCHEDULED_BYTES: Final = 150  # Additional size of a task that a schedule submitted.
# Size of an `EntryStamp`. It is stored as long as any task that the entry submitted.
STAMP_BYTES: Final = 187
# Size of a `TaskSpec` record with its sub-queue, queue partition and counters.
SPEC_BYTES: Final = 1_500
WORKER_BYTES: Final = 1_000
# Size of an idempotency key, or of the deduplication record of a unique task.
KEY_BYTES: Final = 500
# Additional size of a task with an ordering key: its entry in `Queue.keys`.
KEYED_BYTES: Final = 500
UNIQUE_BYTES: Final = 500  # Additional size of a unique task.
DEBOUNCED_BYTES: Final = 150  # Additional size of a debounced task.
DEBOUNCE_KEY_BYTES: Final = 700  # The record of a debounced key, with its index entries.
LIMITED_BYTES: Final = 2_000  # Additional size of a `TaskSpec` that has a tenant or limits.
# Size of one entry in `Worker.leases`. The other data of a lease is included in `RUN_BYTES`.
LEASE_BYTES: Final = 65
OVERRUN_BYTES: Final = 600  # The record of a run that has timed out, with its index entries.
HOLD_BYTES: Final = 300  # The record of a hold, with its index entries.
MEMBER_BYTES: Final = 100  # One task that belongs to holds: see `workflows/steps/holds.py`.
UPLOAD_BYTES: Final = 700  # An upload, with its names and index entries but without its chunks.
PAUSE_BYTES: Final = 300  # The pause of a limit, with its index entries.
STREAM_BYTES: Final = 530  # The record of a task's output or logs, without the values.
STEPS_BYTES: Final = 680  # The record of a task's steps, with its first table.
STEP_BYTES: Final = 290
OUTCOME_BYTES: Final = 80
SHARED_BYTES: Final = 150  # Additional size of an outcome that several tasks have.
ATTEMPTS_BYTES: Final = 200  # The record of a function's attempts.
DEPENDENCY_BYTES: Final = 450  # Additional size of an open dependency: its index.
WAIT_BYTES: Final = 296
SINGLE_WAIT_BYTES: Final = 40  # A wait for one step has no tables.
AWAITED_BYTES: Final = 40  # One name in a `Wait`.
READER_BYTES: Final = 120
NAME_BYTES: Final = 120  # One entry in a table of `Steps`, without its text.


def blob_bytes(blob: Payload | None) -> int:
    """Size of a payload, such as a result. Of a stored body, only the reference counts."""
    if isinstance(blob, bytes):
        return BLOB_BYTES + len(blob)
    if isinstance(blob, Joined):
        return JOINED_BYTES + sum([blob_bytes(part) for part in blob.parts])
    return 0 if blob is None else STORED_BYTES


def new_blob_bytes(content: bytes | None, version: int) -> int:
    """The size that a command's body will have in a state of this *version*."""
    if content is None:
        return 0
    is_inline = len(content) <= INLINE_BYTES_MAX or version < STORED_FROM  # As in `State.store`.
    return BLOB_BYTES + len(content) if is_inline else STORED_BYTES


def text_bytes(text: str | None) -> int:
    """Size of a string.

    A non-ASCII string counts as 8 bytes per character. Python may need up to 4 bytes for every
    character of such a string, and also stores a UTF-8 copy.
    """
    if text is None:
        return 0
    return TEXT_BYTES + (len(text) if text.isascii() else 8 * len(text))


def task_bytes(task: Task) -> int:
    """Size of a task, excluding the records that it shares with other tasks."""
    size = TASK_BYTES + blob_bytes(task.payload)
    if task.run_at_ms is not None or task.expires_at_ms is not None:
        size += TIMER_BYTES
    if task.extras is not None:
        size += extras_bytes(task.extras)
    if task.spec.schedule is not None:
        size += SCHEDULED_BYTES
    if task.run is None:
        return size
    if task.status in FINAL:
        size += ENDED_BYTES
    return size + run_bytes(task.run)


def new_task_bytes(new: NewTask, version: int) -> int:
    """The size that a submitted task will have in a state of this *version*."""
    _, payload, spec, delay_ms, run_at_ms, extras, _ = new
    size = TASK_BYTES + new_blob_bytes(payload, version)
    if delay_ms > 0 or run_at_ms is not None or spec.policy.ttl_ms is not None:
        size += TIMER_BYTES
    if spec.schedule is not None:
        size += SCHEDULED_BYTES
    return size if extras is None else size + extras_bytes(extras)


def extras_bytes(extras: Extras) -> int:
    """Size of the fields that few tasks use."""
    meta, trace, by, key, unique, origin, parent, step, depends_on, _, tenant, _, debounce = extras
    size = EXTRAS_BYTES
    for text in (trace, by, key, origin, parent, step, tenant, *depends_on):
        if text is not None:
            size += text_bytes(text)
    if key is not None:
        size += KEYED_BYTES
    if unique is not None:
        size += UNIQUE_BYTES
    if debounce is not None:
        size += DEBOUNCED_BYTES
    return size + pairs_bytes(meta) if meta else size


def values_bytes(values: tuple[object, ...]) -> int:
    """Size of the strings in *values* and in its tuples. An option that is not set has none."""
    size = 0
    for value in values:
        if isinstance(value, str):
            size += text_bytes(value)
        elif isinstance(value, tuple):
            size += values_bytes(value)
    return size


def pairs_bytes(pairs: tuple[tuple[str, str], ...]) -> int:
    """Size of metadata."""
    size = 0
    for name, value in pairs:
        size += PAIR_BYTES + text_bytes(name) + text_bytes(value)
    return size


def run_bytes(run: TaskRun) -> int:
    """Size of the data about a task's runs."""
    size = RUN_BYTES + timeline_bytes(run.timeline)
    if run.result is not None:
        size += blob_bytes(run.result) + len(unset_of(run.result_content_type))
    if run.progress is not None:
        size += blob_bytes(run.progress)
    if run.unstarted_by:
        size += UNSTARTED_BYTES * len(run.unstarted_by)
    if run.exceptions:
        size += exceptions_bytes(run.exceptions)
    if run.output is not None or run.logs is not None:
        size += stream_bytes(run.output) + stream_bytes(run.logs)
    if run.steps is not None:
        size += run.steps.memory
    return size if run.error is None else size + text_bytes(run.error)


def steps_bytes(steps: Steps) -> int:
    """The expected value of `Steps.memory`, from a full scan."""
    return tables_bytes(steps) + sum([step_bytes(step) for step in steps.by_name.values()])


def tables_bytes(steps: Steps) -> int:
    """Size of a task's record of steps, without the steps themselves."""
    size = STEPS_BYTES + READER_BYTES * len(steps.readers) + names_bytes(steps.discarded)
    size += names_bytes(steps.signal_counts) + names_bytes(steps.signal_ids)
    size += names_bytes(steps.former_children) + names_bytes(steps.warnings)
    size += names_bytes(steps.anew) + names_bytes(steps.visible) + names_bytes(steps.stranded)
    size += names_bytes(steps.cancelled_below)
    if steps.resumable:
        size += sum([resumable_bytes(name, child) for name, child in steps.resumable.items()])
    return size if steps.wait is None else size + steps.wait.memory


def names_bytes(names: Iterable[str] | None) -> int:
    """Size of a table of `Steps`."""
    return 0 if names is None else sum([name_bytes(name) for name in names])


def name_bytes(name: str) -> int:
    """Size of one entry in a table of `Steps`."""
    return NAME_BYTES + text_bytes(name)


def resumable_bytes(name: str, child: Resumable) -> int:
    """Size of one entry of `Steps.resumable`."""
    size = name_bytes(name) + name_bytes(child.task_id) + text_bytes(child.inputs)
    return size + names_bytes(child.stop)


def attempts_bytes(limits: tuple[tuple[str, int], ...]) -> int:
    """What the attempts of a function add to its step."""
    return ATTEMPTS_BYTES + sum([text_bytes(name) for name, _ in limits])


def step_bytes(step: Step) -> int:
    """Size of a step, without an outcome that it shares."""
    size = STEP_BYTES + text_bytes(step.name) + text_bytes(step.task_id) + text_bytes(step.inputs)
    if step.attempts is not None:
        size += attempts_bytes(step.attempts.limits)
    if step.outcome is not None and not step.shared:
        return size + outcome_bytes(step.outcome)
    return size + DEPENDENCY_BYTES if step.status is OPEN and step.is_dependency else size


def shared_bytes(shared: SharedOutcome) -> int:
    """Size of an outcome that several tasks have."""
    return SHARED_BYTES + outcome_bytes(shared.outcome)


def outcome_bytes(outcome: StepOutcome) -> int:
    """Size of a step's result, error and exception."""
    size = OUTCOME_BYTES + blob_bytes(outcome.result) + len(unset_of(outcome.content_type))
    return size + text_bytes(outcome.error) + blob_bytes(outcome.exception)


def stream_bytes(stream: Stream | None) -> int:
    """Size of a task's output or logs."""
    return 0 if stream is None else STREAM_BYTES + stream.memory


def exceptions_bytes(exceptions: tuple[KeptException, ...]) -> int:
    """Size of the exceptions of a task's failed attempts."""
    return sum([EXCEPTION_BYTES + blob_bytes(description) for _, _, description, _ in exceptions])


def timeline_bytes(timeline: event_history.Packed) -> int:
    """Size of a task's timeline (its transitions after submission), including error messages."""
    size = 0
    for at in range(event_history.FIELDS, len(timeline), event_history.FIELDS):
        error = timeline[at]  # It is the last field of an entry.
        size += ENTRY_BYTES if error is None else ENTRY_BYTES + text_bytes(error)
    return size


def spec_bytes(spec: TaskSpec) -> int:
    """Size of a `TaskSpec` record, which is counted once however many tasks share it."""
    size = SPEC_BYTES + words_bytes(spec)
    if spec.tenant is not None or spec.limits:
        size += LIMITED_BYTES + text_bytes(spec.tenant)
    return size


def words_bytes(spec: TaskSpec) -> int:
    """Size of the strings in a `TaskSpec` record."""
    words: tuple[object, ...] = (
        spec.type,
        spec.content_type,
        spec.queue,
        spec.namespace,
        *spec.requires,
    )
    return values_bytes(words + spec[SPEC_FIELDS_V3:]) + pairs_bytes(spec.meta)


def type_options_bytes(options: TypeOptions) -> int:
    """Size of the default options of a task type."""
    words = (options.type, options.queue, options.requires, options[TYPE_OPTIONS_FIELDS_V3:])
    return TYPE_OPTIONS_BYTES + values_bytes(words) + pairs_bytes(options.meta or ())


def worker_bytes(worker: Worker) -> int:
    """Size of a worker's session with its leases."""
    words = (
        worker.id,
        worker.name,
        *worker.queues,
        *worker.types,
        *worker.tags,
        *worker.async_types,
        *worker.once_types,
    )
    size = WORKER_BYTES + sum(map(text_bytes, words)) + text_bytes(worker.code_version)
    return size + LEASE_BYTES * len(worker.leases) + offer_bytes(worker)


def offer_bytes(worker: Worker) -> int:
    """Size of a worker's lists of task types to prefetch and to run in batches."""
    types = [type_ for type_, _ in worker.ahead] + list(worker.batching)
    return sum([PAIR_BYTES + text_bytes(type_) for type_ in types])


UNBOUNDED_BYTES: Final = (1 << 63) - 1  # The memory limit until a leader sets one.

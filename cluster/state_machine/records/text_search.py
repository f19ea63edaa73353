"""Searches the content of a task: for a text in its data, result and error, and for arguments.

A search does not change the state, and gives the same results on every node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from quorate.base.values import payloads
from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.payloads import Payload
from quorate.cluster.state_machine.records.argument_search import Argument, data_of, with_names
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.records.task_index import SearchStep
from quorate.cluster.state_machine.records.tasks import Task

WORK_MIN = 10
# Searching this many bytes takes about as long as checking one task against simple filters.
BYTES_PER_CHECK = 200
UNPACKED_BYTES_PER_CHECK = 16  # The same for msgpack that has to be unpacked.

Read = Callable[[Payload], bytes]  # `State.read`.


def with_content(
    steps: Iterator[SearchStep], filter_: TaskFilter, read: Read
) -> Iterator[SearchStep]:
    """Apply the filters `text` and `arguments`, if there are any, to the steps of a search."""
    if not filter_.reads_content:
        return steps
    arguments = [Argument(*argument) for argument in filter_.arguments]
    if arguments:
        steps = (_with_arguments(step, arguments, filter_, read) for step in steps)
    text = filter_.text
    return steps if text is None else (with_text(step, text, read) for step in steps)


def with_text(step: SearchStep, text: str, read: Read) -> SearchStep:
    """Add the cost of searching the task of *step*, and drop the task unless it has *text*."""
    task = step.task
    if task is None:
        return step
    is_found, work, surcharge = search_payloads(task, text, read)
    found = task if is_found or is_in_error(task, text) else None
    return SearchStep(step.cursor, step.examined + work, found, step.surcharge + surcharge)


def _with_arguments(
    step: SearchStep, arguments: list[Argument], filter_: TaskFilter, read: Read
) -> SearchStep:
    task = step.task
    if task is None:
        return step
    content, spec = read(task.payload), task.spec
    is_typed = filter_.type is not None
    work = step.examined + WORK_MIN + payloads.read_size(task.payload) // BYTES_PER_CHECK
    is_found = all(argument.may_be_in(content) for argument in arguments)
    if is_found:
        data = with_names(data_of(content, spec.content_type), (task.extras or NO_EXTRAS).meta)
        work += len(arguments) * len(content) // UNPACKED_BYTES_PER_CHECK
        is_found = all(
            argument.is_in(data, spec.argument, takes_unnamed=is_typed) for argument in arguments
        )
    return SearchStep(step.cursor, work, task if is_found else None, step.surcharge)


def search_payloads(task: Task, text: str, read: Read) -> tuple[bool, int, int]:
    """Whether *text* is in the data or the result; the work; the `SearchStep.surcharge`."""
    content = read(task.payload)
    is_found = payloads.contains(content, task.spec.content_type, text)
    size = payloads.read_size(task.payload)
    unpacked = payloads.unpacked_bytes(content, task.spec.content_type, text)
    run = task.run
    if run is not None:
        size += payloads.read_size(run.result) + len(run.error or "")
    if run is not None and run.result is not None:
        content, content_type = read(run.result), payloads.format_of(run.result_content_type)
        is_found = is_found or payloads.contains(content, content_type, text)
        unpacked += payloads.unpacked_bytes(content, content_type, text)
    return is_found, WORK_MIN + size // BYTES_PER_CHECK, unpacked // UNPACKED_BYTES_PER_CHECK


def is_in_error(task: Task, text: str) -> bool:
    """Whether *text* is in the error of *task*."""
    return task.run is not None and task.run.error is not None and text in task.run.error


def is_inline(task: Task) -> bool:
    """Whether *task* can be searched without reading a stored body."""
    run = task.run
    return payloads.is_inline(task.payload) and (run is None or payloads.is_inline(run.result))

"""Keeps the output of a task with steps from one run to the next.

A saved step does not run again, so its values stay. Those of other steps are removed when the next
run begins. The values that the handler emits outside of steps stay too: the lease tells a replay
how many of them to skip.

Each value has a *source*, which names its step and its run: see `records/sources.py`.
"""

from __future__ import annotations

from itertools import groupby

from quorate.base.values.rule_versions import FORWARDING_FROM
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.records.sources import CUTS_MAX, Source, Sources
from quorate.cluster.state_machine.records.steps import Step, Steps
from quorate.cluster.state_machine.records.streams import Stream
from quorate.cluster.state_machine.records.tasks import Task, TaskRun
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import transitions
from quorate.cluster.state_machine.workflows.records import Workflows
from quorate.cluster.state_machine.workflows.steps import forwarding


def current(run: TaskRun) -> Stream | None:
    """The current lease's output. An older lease's stays in memory until the next `Emit`."""
    output = run.output
    return output if output is not None and output.lease_token == run.lease_token else None


def sources_of(state: State, run: TaskRun, output: Stream) -> Sources:
    """The sources of the values. Values from before the first step are the handler's own."""
    if output.sources is None:
        sources = output.sources = Sources(output.lease_token)
        sources.extend(Source(step=None, run=run.deliveries, position=0), 0, len(output))
        sources.emitted = output.end
        state.bytes_used += sources.size
    return output.sources


def emitted(run: TaskRun) -> int:
    """How many values from outside its steps a replay must skip."""
    output = current(run)
    return 0 if output is None or output.sources is None else output.sources.emitted


def pass_on(state: State, task: Task, run: TaskRun, token: int) -> None:
    """Give the output of the last run to the new lease *token*, if the task has steps."""
    output = current(run)
    if output is None:
        return
    if run.steps is None or not task.spec.has_steps:
        # The task starts from scratch, so all that it has forwarded to its ancestors is outdated.
        if output.sources is not None:
            _replace_copies(state, task, output.sources, list(output.sources.by_number.values()))
        return
    sources = sources_of(state, run, output)
    outdated = {
        number: source
        for number, source in sources.by_number.items()
        if number >= sources.settled and _is_outdated(source, run.steps, sources.outdated_from)
    }
    if outdated:
        _replace_copies(state, task, sources, list(outdated.values()))
        _remove(state, output, sources, outdated, token)
    sources.outdated_from = None
    output.lease_token, output.start = token, output.end


def remove_replaced_copies(state: State) -> None:
    """Remove from workflows what their children have replaced in this log entry.

    A removal reads up to the whole output, and a lost worker can restart many children at once.
    """
    for task_id, replaced in state.of(Workflows).replaced.items():
        task = state.task(task_id)
        output = None if task is None or task.run is None else task.run.output
        if task is None or output is None or output.sources is None:
            continue
        outdated = {output.sources.number_of(source): source for source in replaced}
        outdated.pop(-1, None)  # `number_of` returns -1 for a source that is unknown or forgotten.
        if outdated:
            state.newest_token += 1  # The cursors of readers need a new epoch.
            forwarding.before_change(state, task)
            _remove(state, output, output.sources, outdated, state.newest_token)
            forwarding.after_change(state, task)
    state.of(Workflows).replaced.clear()


def _replace_copies(state: State, task: Task, sources: Sources, outdated: list[Source]) -> None:
    """Note the values forwarded from the *outdated* sources, for `remove_replaced_copies`."""
    for receiver in forwarding.receivers(state, task):
        output = receiver.run.output
        if output is None or output.sources is None:
            return
        outdated = [receiver.source_for(sources, source) for source in outdated]
        state.of(Workflows).replaced.setdefault(receiver.task.id, []).extend(outdated)
        sources = output.sources


def replace_children(state: State, task: Task, names: list[str]) -> None:
    """Remove the values that were forwarded under these steps, whose children start anew."""
    output = transitions.run_of(state, task).output
    if output is not None and output.sources is not None:
        replaced = dict.fromkeys(names)
        outdated = [
            source
            for number, source in output.sources.by_number.items()
            if number >= output.sources.settled and source.step in replaced
        ]
        _replace_copies(state, task, output.sources, outdated)
        state.of(Workflows).replaced.setdefault(task.id, []).extend(outdated)


def restarted(state: State, run: TaskRun) -> None:
    """Keep all values so far for good, because the handler goes on from a checkpoint."""
    if (output := current(run)) is not None:
        sources = sources_of(state, run, output)
        sources.emitted, sources.settled = 0, sources.count


def retried(run: TaskRun, discarded: list[Step]) -> None:
    """Have the handler's own values replaced from the first discarded step on."""
    sources = None if run.output is None else run.output.sources
    if sources is not None:
        positions = [sources.outdated_from, *[step.position for step in discarded]]
        # Leave out None, and the position 0 of open steps.
        sources.outdated_from = min(filter(None, positions), default=None)


def _is_outdated(source: Source, steps: Steps, outdated_from: int | None) -> bool:
    if source.step is not None:
        step = steps.by_name.get(source.step)
        if step is None:
            return source.step not in (steps.resumable or ())
        # A function that is still open runs again, so its values are outdated.
        return step.attempts is not None and not step.position
    return outdated_from is not None and source.position >= outdated_from


def _remove(
    state: State, output: Stream, sources: Sources, outdated: dict[int, Source], token: int
) -> None:
    """Remove the values of *outdated* sources, move later ones up, and begin the epoch *token*."""
    memory_before, stored_before, end_before = sizes.stream_bytes(output), output.stored, output.end
    cut = min([sources.firsts[number] for number in outdated])  # The first outdated value.
    begin = max(cut, output.dropped)  # The first value from there on that is still kept.
    numbers = sources.of_values[begin - output.dropped :]
    # Adjacent values of one source: (source number, first index in `numbers`, count).
    groups, at = [], 0
    for number, group in groupby(numbers):
        count = len(list(group))
        groups.append((number, at, count))
        at += count
    # Copy the values that stay. They are put back below, after the output is cut off.
    moved = [
        output.stretch(begin + at, count) for number, at, count in groups if number not in outdated
    ]
    moved.reverse()  # So that `pop` gives the first.
    # Readers go back to the cut. They must learn if valid values after it are no longer kept.
    firsts = {number: first for number, first in sources.firsts.items() if number not in outdated}
    kept = {number: None for number, _, _ in groups}
    earlier = [(number, first) for number, first in firsts.items() if first < begin]
    has_gap = any(first > cut or number in kept for number, first in earlier)
    output.truncate(begin if has_gap and state.machine_version >= FORWARDING_FROM else cut)
    for number, at, count in groups:
        if number in outdated:
            if outdated[number].step is None:
                sources.emitted -= count
            continue
        if sources.firsts.get(number, 0) > output.end:
            sources.firsts[number] = output.end
        sources.of_values.extend(numbers[at : at + count])
        output.put_back(moved.pop())
    for number in outdated:
        sources.forget(number)
    sources.firsts = {number: min(first, output.end) for number, first in sources.firsts.items()}
    sources.cuts = (*sources.cuts[1 - CUTS_MAX :], (sources.epoch, cut))  # The newest `CUTS_MAX`.
    sources.epoch = token
    output.start += output.end - end_before
    state.bytes_used += sizes.stream_bytes(output) - memory_before
    state.disk.bytes_used += output.stored - stored_before

"""`quorate resubmit`: submit the tasks of a backup or a data directory that a cluster lacks.

A *twin* is a task that the cluster already has under another id (see `twins.py`).

`_Choice` says which tasks the user has asked for. `_Selection` decides which of them to submit, and
submits them. `ended_elsewhere.py` then reports how the other tasks differ.
"""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress
from functools import partial
from itertools import groupby, islice
from pathlib import Path
from typing import Any, NamedTuple

import click

from quorate.base.errors import StorageDamaged
from quorate.base.values.frozen_texts import INCOMPLETE, RESUBMITTED
from quorate.base.values.new_task import NO_EXTRAS
from quorate.base.values.payloads import format_of
from quorate.base.values.step_values import (
    DEPENDENCY_PREFIX,
    SIGNAL_PREFIX,
    StepKind,
    StepStatus,
    signal_id_of,
)
from quorate.cli.commands import whole_workflows
from quorate.cli.commands.backup_options import BACKUP_FILE, identity_option
from quorate.cli.commands.batches import batches
from quorate.cli.commands.calls import LOOKUPS_MAX, number_of_tasks, task_if_known, with_client
from quorate.cli.commands.ended_elsewhere import (
    compare,
    describe,
    list_further_along,
    list_stale,
    list_unfinished,
    print_commands,
)
from quorate.cli.commands.events import INDEX_MAX
from quorate.cli.commands.forgotten import find_forgotten
from quorate.cli.commands.options import client_options
from quorate.cli.commands.output import as_json
from quorate.cli.commands.repeats import Filter
from quorate.cli.commands.twins import SETTLED, Twins
from quorate.client.client import Client
from quorate.client.errors import Forbidden, TaskEnded
from quorate.client.failover import Object
from quorate.cluster.snapshots.offline import read_directory
from quorate.cluster.snapshots.restore import Backup
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.search import Search
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import COMPLETED, FAILED, FINAL, PROCESSING
from quorate.cluster.state_machine.queries import EXAMINED_MAX
from quorate.cluster.state_machine.queue_patterns import matches
from quorate.cluster.state_machine.read_only.searches.queries import GetTask
from quorate.cluster.state_machine.records.steps import StepOutcome, Steps, children_of
from quorate.cluster.state_machine.records.task_filter import ANY_TASK
from quorate.cluster.state_machine.records.task_index import SearchStep
from quorate.cluster.state_machine.records.tasks import Task, steps_of
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import at_most_once
from quorate.cluster.state_machine.uploads.queries import read_whole
from quorate.cluster.state_machine.workflows import endings
from quorate.cluster.state_machine.workflows.steps import stated_attempts
from quorate.gateway.access.roles import Role, queues_with
from quorate.gateway.responses.options import omitted_retries
from quorate.gateway.responses.tasks import serialize_task
from quorate.node.backup_storage import age, places
from quorate.protocol.validation.task_options import STORED
from quorate.protocol.wire.encoding import decode_stored
from quorate.runtime.terminal import echo

# The reasons for leaving a task out. Each text follows "left out: N tasks" in the report.
_SCHEDULED = "of schedules; `quorate schedules run` submits a schedule's task"
_HIDDEN = "of queues for which the token is not valid"
_DAMAGED = "whose data is damaged in this source"
_CHILD = "with a parent; a child comes back only with its whole workflow"
_BEGUN = "with saved steps; --workflows brings them back with their steps and their children"
_COMPLETED = "with saved steps that had completed"
_INCOMPLETE = "of which only a part is back; repeat the command with --workflows"
_SURVIVED = "with children that the cluster still has; delete those when they have ended"
_EARLY = "with a dependency that waits for its resume; repeat the command after that"
_DEPENDANT = "with a dependency that the cluster lacks; --finished also submits those that ended"
_DEBOUNCED = "with debounce; --debounced submits them, even if newer data has run since"
_REPLACED = "with debounce that the cluster has, perhaps with older data; submit the current data"
_TWIN = "that the cluster has under other ids, with the same key or occurrence:"
_REMOVED = (
    "whose keys the cluster remembers, so it has probably run and removed them. If they were"
    " deleted instead, or this command was interrupted, --removed submits them:"
)
_FORGOTTEN = (
    "that the cluster may have finished and forgotten, because it has removed tasks that ended as"
    " late. If you know that they have not run, --removed submits them:"
)
_STARTED = "with max_attempts=1 that had started; --removed submits them, and they start again"
_UNFINISHED = "quorate: repeat this command: the cluster may have keys without tasks"
_IN_MAINTENANCE = "that would run at once; repeat the command after `quorate maintenance off`"
# With these, the exit status is 1.
_ERRORS = (_DAMAGED, _INCOMPLETE, _SURVIVED, _REMOVED, _FORGOTTEN, _IN_MAINTENANCE)
_REASONS = (  # In the order of the report.
    _SCHEDULED, _HIDDEN, _CHILD, _BEGUN, _COMPLETED, _DEBOUNCED, _REPLACED, *_ERRORS, _DEPENDANT,
    _EARLY, _TWIN, _STARTED,
)  # fmt: skip
# A submission cannot carry these options, because only a digest of their key is stored.
_NOT_COPIED = ("unique", "debounce")
_COPIED_OPTIONS = [option.name for option in STORED if option.name not in _NOT_COPIED]
_COPIED = ("id", "type", "run_at", *_COPIED_OPTIONS)


@click.command()
@click.argument("source", type=BACKUP_FILE)
@click.option(
    "--from-index",
    cls=Filter,
    type=click.IntRange(0, INDEX_MAX),
    default=0,
    help="Only tasks that were submitted in this log entry or a later one.",
)
@click.option("--queue", "queues", multiple=True, help="Only tasks of this queue; can be repeated.")
@click.option(
    "--id", "ids", multiple=True, help="Only this task, even if it had ended; can be repeated."
)
@click.option(
    "--finished", "has_finished", is_flag=True, help="Also tasks that had ended; they run again."
)
@click.option("--failed", "has_failed", is_flag=True, help="Also dead letters; they run again.")
@click.option(
    "--removed",
    "has_removed",
    is_flag=True,
    help="Also tasks that the cluster may have finished and removed; they may run again.",
)
@click.option(
    "--workflows",
    "has_workflows",
    is_flag=True,
    help="Also workflows, with their steps and descendants. Each is a dead letter until you "
    "resume it, and then continues where it was.",
)
@click.option(
    "--repeat-steps",
    "repeats_steps",
    is_flag=True,
    help="Also workflows, from their start: completed steps and children run again.",
)
@click.option(
    "--debounced",
    "has_debounced",
    is_flag=True,
    help="Also debounced tasks; they run at once, even if newer data has run since.",
)
@click.option("--dry-run", "is_dry_run", is_flag=True, help="Only list the tasks.")
@identity_option
@client_options
def resubmit(
    *,
    source: places.Place | None,
    from_index: int,
    queues: tuple[str, ...],
    ids: tuple[str, ...],
    has_finished: bool,
    has_failed: bool,
    has_removed: bool,
    has_workflows: bool,
    repeats_steps: bool,
    has_debounced: bool,
    is_dry_run: bool,
    identities: list[age.Identity] | None,
    url: str,
    patience: float,
    wants_json: bool,
) -> int:
    """Submit the unfinished tasks of SOURCE that the cluster does not have, and print their ids.

    SOURCE is a backup (a file or an s3:// URL), or the data directory of a stopped node.

    The tasks keep their ids, keys, order and options, so the command can safely be repeated.
    Tasks that a schedule submitted are left out, because only the schedule can give a task its
    occurrence. So are children, and tasks with a dependency that is neither in the cluster nor
    submitted with them. With --workflows, a workflow comes back whole, even that of a schedule.
    """
    if has_workflows and repeats_steps:
        raise click.UsageError("--workflows cannot be combined with --repeat-steps")
    content = _read_source(source, identities or [])
    while has_workflows and endings.follow_up(content.machine.state):
        pass  # A request to cancel may not have reached all children yet.
    flags = _Flags(
        has_workflows, repeats_steps, has_debounced, has_removed, repeats_ended=has_finished
    )
    has_finished = has_finished or bool(ids)  # `--id` takes a task even if it had ended.
    choice = _Choice(queues, from_index, has_finished, has_failed, frozenset(ids))
    for task_id in ids:
        if content.machine.state.answer(lookups.read_task, task_id, {}) is None:
            raise click.BadParameter(f"{source} has no task {task_id!r}.", param_hint="'--id'")
    work = partial(_resubmit, source=str(source), content=content, choice=choice, flags=flags)
    return with_client(url, patience, partial(work, is_dry_run=is_dry_run, wants_json=wants_json))


async def _resubmit(
    client: Client,
    *,
    source: str,
    content: Backup,
    choice: _Choice,
    flags: _Flags,
    is_dry_run: bool,
    wants_json: bool,
) -> int:
    machine, place = content
    queues, from_index, has_finished, has_failed, _ = choice
    is_visible = partial(matches, queues_with(await client.call("access"), Role.SUBMIT))
    view = await _cluster_view(client)
    twins = Twins(client, machine.state)
    # The source may be a backup of the same cluster, for example to undo a purge.
    is_same_cluster = view.get("cluster_id") == place.configuration.cluster_id
    flags = flags._replace(
        is_same_cluster=is_same_cluster,
        # A cluster that does not tell its id may be the same one.
        is_other_cluster=not is_same_cluster and "cluster_id" in view,
        is_held=bool(view.get("maintenance")) and not is_dry_run,
    )
    selection = _Selection(client, machine, flags, twins)
    tasks = filter(
        choice.is_wanted, choice.tasks_in(machine, has_archived=has_finished or has_failed)
    )
    async for missing in selection.select(tasks, is_visible):
        if is_dry_run:
            selection.lines["new"] += [describe(machine.state, task) for task in missing]
        submitted = missing if is_dry_run else await selection.send(missing)
        for task in submitted:
            echo(as_json({"task_id": task.id}) if wants_json else task.id)
    counts, time = selection.counts, whole_workflows.time_of(machine.state)
    _report(counts, time, selection.lines, is_dry_run=is_dry_run)
    if not is_dry_run and selection.unfinished:
        echo("To let the unfinished ones go on, when you have checked them:", err=True)
        print_commands(selection.unfinished, "resume {ids}")
    # A cluster knows how the tasks in its own backups ended, unless it has lost its last entries.
    if from_index or not is_same_cluster:
        await _compare(selection, source, choice, is_visible, is_dry_run=is_dry_run)
    if not any(counts.values()):
        criteria = _format_criteria(queues, from_index, has_finished=has_finished)
        echo(f"{source} has no {criteria}", err=True)
    return 1 if any(map(counts.get, _ERRORS)) else 0


async def _compare(
    selection: _Selection,
    source: str,
    choice: _Choice,
    is_visible: Callable[[str], bool],
    *,
    is_dry_run: bool,
) -> None:
    """Print how the tasks that were not submitted differ, and copy the keys of ended ones."""
    client, machine, twins = selection.client, selection.machine, selection.twins

    def visible() -> Iterator[Task]:
        tasks = choice.tasks_in(machine, has_archived=True)
        return (task for task in tasks if is_visible(task.spec.queue))

    state = machine.state
    stale = await list_stale(client, state, visible(), source)
    ended = (task for task in visible() if not (choice.is_wanted(task) or task.id in stale))
    await compare(client, state, twins, ended, is_dry_run=is_dry_run)
    shared = [task for task in selection.shared if task.id not in stale]
    await list_further_along(client, state, twins, shared)
    if not choice.ids:  # `--id` names only tasks that the source still has.
        queues = filter(is_visible, choice.queues or twins.queues())
        twin_ids = await twins.copy_keys_of_removed(queues, is_dry_run=is_dry_run)
        await list_unfinished(client, twin_ids)


class _Choice(NamedTuple):
    """The tasks of the source that the user has asked for."""

    queues: tuple[str, ...]
    from_index: int
    has_finished: bool
    has_failed: bool
    ids: frozenset[str]

    def tasks_in(self, machine: StateMachine, *, has_archived: bool) -> Iterator[Task]:
        for task in _tasks_of(machine, has_archived=has_archived):
            is_in_queue = not self.queues or task.spec.queue in self.queues
            is_named = not self.ids or task.id in self.ids
            if is_in_queue and is_named and task.created.index >= self.from_index:
                yield task

    def is_wanted(self, task: Task) -> bool:
        status = task.status
        return self.has_finished or not status.is_final or (self.has_failed and status is FAILED)


class _Flags(NamedTuple):
    has_workflows: bool
    repeats_steps: bool
    has_debounced: bool
    has_removed: bool
    repeats_ended: bool  # By `--finished`, and not only by `--id`.
    is_same_cluster: bool = False  # Whether the source is known to be of this cluster,
    is_other_cluster: bool = False  # or of another one.
    is_held: bool = False  # Whether the cluster is in maintenance mode.

    def keeps_steps(self, task: Task) -> bool:
        return self.has_workflows and task.spec.has_steps


async def _cluster_view(client: Client) -> Object:
    try:
        view: Object = await client.call("cluster")
    except Forbidden:  # The token may not see the cluster.
        return {}
    return view


def _report(
    counts: Counter[str], time: str, listed: dict[str, list[str]], *, is_dry_run: bool
) -> None:
    done = "would be submitted" if is_dry_run else "submitted"
    lines = [f"{number_of_tasks(counts['new'])} {done}; the cluster already has {counts['had']:,}"]
    lines += listed["new"]
    if counts["workflows"]:
        lines.append(
            f"workflows among them: {counts['workflows']:,}, with {counts['children']:,} "
            f"descendants, as of {time}. Each is a dead letter: read its error with "
            "`quorate task ID`, and go on with `quorate resume ID`"
        )
    if counts["repeated"] or counts["replaced"]:
        lines.append(
            f"completed steps that run again: {counts['repeated']:,}; children that start "
            f"anew: {counts['replaced']:,}. With --workflows instead, none does"
        )
    for why in filter(counts.get, _REASONS):
        lines += [f"left out: {number_of_tasks(counts[why])} {why}", *listed[why]]
    for line in lines:
        echo(line, err=True)


def _format_criteria(queues: tuple[str, ...], from_index: int, *, has_finished: bool) -> str:
    kind = "task" if has_finished else "unfinished task"
    where = f" in the queue {' or '.join(queues)}" if queues else ""
    return kind + where + (f" from entry {from_index} on" if from_index else "")


def _read_source(source: places.Place | None, identities: list[age.Identity]) -> Backup:
    if source is None or (isinstance(source, Path) and not source.exists()):
        raise click.BadParameter(f"{str(source or '-')!r} does not exist.", param_hint="'SOURCE'")
    if isinstance(source, Path) and source.is_dir():
        return read_directory(source)
    return places.read_backup(source, identities)


def _tasks_of(machine: StateMachine, *, has_archived: bool) -> Iterator[Task]:
    """The tasks in the order of their submission."""

    def after(state: State, number: int) -> list[SearchStep]:
        search = Search(state, ANY_TASK, among=lambda _: has_archived)
        return list(islice(search.oldest_first(number), EXAMINED_MAX))

    number = 0
    while steps := machine.state.answer(after, number, {}):
        yield from (step.task for step in steps if step.task is not None)
        number = steps[-1].cursor


class _Selection:
    """Finds and submits the tasks that the cluster lacks, and counts the others by their reason."""

    def __init__(self, client: Client, machine: StateMachine, flags: _Flags, twins: Twins) -> None:
        self.lines: dict[str, list[str]] = defaultdict(list)  # The listed tasks, by reason.
        self.shared: list[Task] = []  # The tasks with steps or signals that both sides have.
        self.unfinished: list[str] = []  # The selected workflows that had not ended.
        # Tasks by the verdict of `_classify`, and the further figures that `_report` prints.
        self.counts: Counter[str] = Counter()
        self.client = client
        self.machine = machine
        self._flags = flags
        self.twins = twins
        self._exists: dict[str, bool] = {}  # By id. The selected tasks count as existing.
        self._forgotten: set[str] = set()  # Missing tasks that may have ended in the cluster.
        self._incomplete: set[str] = set()  # Workflows of which the cluster has only a part.
        self._unretried: set[str] = set()  # Resubmitted dead letters, which cancel dependants.
        self._descendants: set[str] = set()  # The descendants of the selected workflows.

    async def select(
        self, tasks: Iterator[Task], is_visible: Callable[[str], bool]
    ) -> AsyncIterator[list[Task]]:
        """Yield the selected tasks in their order, some at a time."""
        while batch := list(islice(tasks, LOOKUPS_MAX)):
            await self._look_up({task.id for task in batch})
            absent = [t for t in batch if not self._exists[t.id] and is_visible(t.spec.queue)]
            await self.twins.find(absent)
            await self._find_forgotten(absent)
            await self._look_up({id_ for task in batch for id_ in _dependencies(task, self.twins)})
            missing = []
            for task in batch:
                if task.id in self._descendants:
                    continue
                verdict = await self._classify(task) if is_visible(task.spec.queue) else _HIDDEN
                self.counts[verdict] += 1
                if verdict == "new":
                    self._exists[task.id] = True
                    missing.append(task)
                elif verdict in ("had", _TWIN) and steps_of(task) is not None:
                    self.shared.append(task)
            yield missing

    async def send(self, tasks: list[Task]) -> list[Task]:
        """Submit *tasks*, and return them without those that have got a twin in the meantime."""
        try:
            await self.twins.copy_keys(tasks)  # From now on, no application can add a twin.
            sent = [task for task in tasks if not await self._note_twin(task)]
            await _send(self.client, self.machine, sent, self._flags, self.twins)
            await self.twins.copy_unique(sent)
        except BaseException:
            echo(_UNFINISHED, err=True)
            raise
        workflows = filter(self._flags.keeps_steps, sent)
        self.unfinished += [task.id for task in workflows if not task.status.is_final]
        late_twins = len(tasks) - len(sent)  # `select` has counted them as new.
        self.counts["new"] -= late_twins
        self.counts[_TWIN] += late_twins
        return sent

    async def _find_forgotten(self, absent: list[Task]) -> None:
        if self._flags.has_removed:
            return
        repeated = FINAL if self._flags.repeats_ended else SETTLED  # The user has asked for that.
        tasks = [task for task in absent if task.status not in repeated]
        self._forgotten = await find_forgotten(
            self.client, self.machine.state, tasks, is_same_cluster=self._flags.is_same_cluster
        )

    async def _note_twin(self, task: Task) -> bool:
        """If *task* has a twin, add its line to the report. Return whether it has one."""
        if twin := self.twins.ids.get(task.id):
            here = await task_if_known(self.client, twin)
            self.lines[_TWIN].append(describe(self.machine.state, task, twin, here))
        return twin is not None

    async def _look_up(self, task_ids: set[str]) -> None:
        """Ask the cluster for the ids, and fill `_exists`, `_incomplete` and `_unretried`."""
        unknown = (id_ for id_ in task_ids if id_ not in self._exists)
        while batch := list(islice(unknown, LOOKUPS_MAX)):
            found = await asyncio.gather(*(task_if_known(self.client, id_) for id_ in batch))
            for id_, task in zip(batch, found, strict=True):
                # An id from an outbox may lead to another task.
                self._exists[id_] = task is not None and task["id"] == id_
                error = (task["error"] or "") if task and task["status"] == "failed" else ""
                if INCOMPLETE.matches(error):
                    self._incomplete.add(id_)
                if INCOMPLETE.matches(error) or RESUBMITTED.matches(error):
                    self._unretried.add(id_)

    async def _classify(self, task: Task) -> str:
        """Return "new" if the task must be submitted, "had" if it exists, or why it is left out.

        Call it once for each task, in their order, after `_look_up` of the task and of its
        dependencies. It adds to the report, and a selected workflow affects later verdicts.
        """
        if reason := await self._reason_if_present(task) or self._reason_if_excluded(task):
            return reason
        if task.id in self._forgotten:
            self.lines[_FORGOTTEN].append(describe(self.machine.state, task))
            return _FORGOTTEN
        if self._flags.is_held and not self._flags.keeps_steps(task):
            return _IN_MAINTENANCE  # The cluster would take its keys, but not the task.
        try:
            if self._flags.keeps_steps(task):
                return await self._classify_workflow(task)
            self.machine.answer(GetTask(task.id))
            self.machine.state.answer(read_whole, task.payload, {})
        except StorageDamaged:
            return _DAMAGED
        if not all(self._exists[id_] for id_ in _dependencies(task, self.twins)):
            return _DEPENDANT
        if not self._unretried.isdisjoint(_dependencies(task, self.twins)):
            return _EARLY
        self._count_repeated(task)
        return "new"

    async def _reason_if_present(self, task: Task) -> str | None:
        if task.id in self._incomplete:
            return None if self._flags.keeps_steps(task) else _INCOMPLETE
        if self._exists[task.id]:
            return _REPLACED if _is_debounced(task) else "had"
        has_run = task.id in self.twins.remembered and task.status not in SETTLED
        if has_run and self._flags.is_other_cluster and not self._flags.has_removed:
            self.lines[_REMOVED].append(describe(self.machine.state, task))
            return _REMOVED
        return _TWIN if await self._note_twin(task) else None

    def _reason_if_excluded(self, task: Task) -> str | None:
        if _is_debounced(task) and not self._flags.has_debounced:
            return _DEBOUNCED
        if task.spec.is_child:
            return _CHILD
        run = task.run if task.status is PROCESSING else None
        if run and at_most_once.has_started(task, run) and not self._flags.has_removed:
            return _STARTED
        if self._flags.keeps_steps(task):
            return _COMPLETED if task.status is COMPLETED else None
        if task.spec.has_steps and not self._flags.repeats_steps:
            return _BEGUN
        return None if task.spec.schedule is None else _SCHEDULED

    async def _classify_workflow(self, root: Task) -> str:
        """Like `_classify`. The descendants of a new workflow count as selected with it."""
        if (steps_of(root) or Steps(epoch=0)).source:
            return _DAMAGED  # The backup was made while only a part of it was back.
        parts = whole_workflows.parts(self.machine.state, root)
        ids = {new.id for part in parts for new in part.tasks} - {root.id}
        if root.id not in self._incomplete:
            await self._look_up(ids)
            if left := sorted(filter(self._exists.get, ids)):
                echo(f"quorate: {root.id} has left children, such as {left[0]}", err=True)
                return _SURVIVED
        self._descendants |= ids
        self._exists |= dict.fromkeys(ids, True)
        self._unretried |= {root.id, *ids}
        self.counts.update(workflows=1, children=len(ids))
        return "new"

    def _count_repeated(self, task: Task) -> None:
        """Count the completed work of *task* and its descendants, which a new start repeats."""
        steps = steps_of(task) or Steps(epoch=0)
        for step in steps.by_name.values():
            # A colon marks Quorate's own steps, such as those for dependencies and patches.
            is_work = step.kind in (StepKind.FUNCTION, StepKind.TASK) and ":" not in step.name
            if is_work and step.status is StepStatus.COMPLETED:
                self.counts["repeated"] += 1
        for child_id in {*children_of(steps.by_name.values()), *steps.resumable_children()}:
            self.counts["replaced"] += 1
            with suppress(StorageDamaged):
                child = self.machine.state.answer(lookups.read_task, child_id, {})
                # Following only younger tasks guarantees that the recursion ends.
                if child is not None and child.number > task.number:
                    self._count_repeated(child)


def _is_debounced(task: Task) -> bool:
    return (task.extras or NO_EXTRAS).debounce is not None


def _dependencies(task: Task, twins: Twins) -> list[str]:
    """The ids of the tasks that *task* waits for. For duplicates, they differ from `depends_on`."""
    steps = steps_of(task)
    if steps is None:
        return []
    ids = (task.extras or NO_EXTRAS).depends_on
    return [twins.id_here(steps.by_name[DEPENDENCY_PREFIX + id_].task_id or id_) for id_ in ids]


async def _send(
    client: Client, machine: StateMachine, tasks: list[Task], flags: _Flags, twins: Twins
) -> None:
    for keeps_steps, group in groupby(tasks, flags.keeps_steps):
        if keeps_steps:
            for root in group:
                await whole_workflows.send(client, machine.state, root)
        else:
            await _submit(client, machine, list(group), twins)


async def _submit(client: Client, machine: StateMachine, tasks: list[Task], twins: Twins) -> None:
    for batch in batches((task.id, _submission(machine, task, twins)) for task in tasks):
        await client.call("submit_batch", {"tasks": batch.tasks})
    for task in tasks:
        with suppress(TaskEnded):  # A handler need not read all its signals.
            await _send_signals(client, machine, task)


async def _send_signals(client: Client, machine: StateMachine, task: Task) -> None:
    """Send the task's signals again, because their senders will not."""
    steps = steps_of(task)
    if steps is None:
        return
    ids = {step: signal_id_of(key) for key, step in (steps.signal_ids or {}).items()}
    for step in steps.by_name.values():
        if step.kind is StepKind.SIGNAL:
            body, content_type, _, _ = step.outcome or StepOutcome()
            content_type = format_of(content_type)
            stored = machine.state.answer(State.read, body or b"", {})
            value: Any = decode_stored(stored, content_type) if stored and content_type else None
            name = step.name.removeprefix(SIGNAL_PREFIX).partition("#")[0]
            await client.signal(task.id, name, value, id=ids.get(step.name))


def _submission(machine: StateMachine, task: Task, twins: Twins) -> Object:
    view = machine.answer(GetTask(task.id))
    assert view is not None
    exact = {"argument": task.spec.argument, "depends_on": _dependencies(task, twins) or None}
    exact["origin_tenant"] = (task.extras or NO_EXTRAS).origin_tenant  # Its origin may be gone.
    fields = dict(serialize_task(view)) | exact
    if _is_debounced(task):
        fields["run_at"] = None  # While it waited, a newer task of its key could overtake it.
    spec = task.spec.plain
    # The cluster may lack the options of the type, so keep what they have stated.
    is_stated = spec.is_at_most_once or stated_attempts.is_stated(machine.state, spec, task.extras)
    if not is_stated and "max_attempts" in omitted_retries(spec):
        fields["max_attempts"] = None
    options = {name: fields[name] for name in _COPIED if fields.get(name) is not None}
    payload = machine.state.answer(read_whole, task.payload, {})
    return options | {"data": decode_stored(payload, view.content_type)}

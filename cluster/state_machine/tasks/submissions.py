"""Submissions: all tasks of a command are added, or none."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from quorate.cluster.state_machine import calendar, payloads
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.commands import Noted, Refusal, Refused
from quorate.cluster.state_machine.descriptions import all_fields, task_fields
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import BLOCKED, PENDING, SCHEDULED
from quorate.cluster.state_machine.new_task import (
    EXTRAS_COMPARED_FROM,
    NO_EXTRAS,
    Extras,
    Idempotency,
    NewTask,
    TaskSpec,
    UniqueAmong,
    spec_as_submitted,
    with_origin_tenant,
)
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records import keys, sizes
from quorate.cluster.state_machine.records.idempotency import KEYS_MAX
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.tasks import SharedSpec, Task, blank_task
from quorate.cluster.state_machine.records.type_options import QUEUE_LEFT_OUT, hidden_option_error
from quorate.cluster.state_machine.records.unique_tasks import UniqueKey, unique_key
from quorate.cluster.state_machine.registry import SUBMISSION, UPKEEP, handles
from quorate.cluster.state_machine.rule_versions import (
    DATES_FROM,
    HIDDEN_OPTIONS_FROM,
    KEY_RETENTION_FROM,
    PAST_DATES_FROM,
    SUBMIT_EACH_FROM,
)
from quorate.cluster.state_machine.scheduling import scheduler
from quorate.cluster.state_machine.scope import (
    all_queues,
    new_tasks,
)
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import (
    counting,
    debouncing,
    dependencies,
    duplicates,
    origins,
    transitions,
    uploads,
)
from quorate.cluster.state_machine.tasks.commands import (
    SetKeyRetention,
    Submit,
    SubmitEach,
    Submitted,
    SubmittedTask,
)

_new: Final = tuple.__new__  # Creates a NamedTuple three times as fast as its constructor.


def _described(command: Submit | SubmitEach) -> dict[str, Any]:
    return {"tasks": [task_fields(task) for task in command.tasks]}


@handles(Submit, code=1, since=1, traffic=SUBMISSION, scope=new_tasks, describe=_described)
def submit(state: State, command: Submit) -> Submitted | Refused:
    """Add the new tasks. Tasks that already exist are left unchanged, unless they are debounced.

    Refused: ID_CONFLICT and IDEMPOTENCY_CONFLICT when an id or idempotency key was already used
    with a different body, or the id by a hidden task; IDEMPOTENCY_FULL when too many idempotency
    keys are stored; QUEUE_FULL when a queue would get longer than its settings allow; CLUSTER_FULL
    when the new tasks exceed the memory quota; FORBIDDEN when a task would get a hidden queue or
    option from its type; DEPENDENCY_UNKNOWN; UPLOAD_UNKNOWN; IN_MAINTENANCE; TYPE_REFUSED;
    TENANT_ERASING; CLOCK_AHEAD.
    """
    if state.maintenance.is_restricting and (refused := _restriction(state, command.tasks)):
        return refused
    _require_looked_up(state, command.tasks, command.visible)
    return _submit(state, command.tasks, command.visible)


@handles(
    SubmitEach,
    code=38,
    since=SUBMIT_EACH_FROM,
    traffic=SUBMISSION,
    scope=new_tasks,
    describe=_described,
)
def submit_each(state: State, command: SubmitEach) -> tuple[SubmittedTask | Refused, ...]:
    """Accept or refuse each task separately, as if each had its own `Submit` command."""
    if not state.maintenance.is_restricting:
        return _submit_each(state, command.tasks, command.visible)
    refusals = [_restriction(state, (new,)) for new in command.tasks]
    others = [new for new, refused in zip(command.tasks, refusals, strict=True) if not refused]
    replies = iter(_submit_each(state, tuple(others), command.visible) if others else ())
    return tuple([refused or next(replies) for refused in refusals])


def _restriction(state: State, news: tuple[NewTask, ...]) -> Refused | None:
    """An operator's refusal. It comes first, so that it also keeps a task from reaching a bug."""
    return state.maintenance.refuse_submission([new.spec.type for new in news])


def _require_looked_up(state: State, news: tuple[NewTask, ...], visible: Patterns) -> None:
    duplicates.require_looked_up(state, news, visible)
    if state.debounce_keys.expiring.first is not None:
        lookups.require(state, debouncing.earlier_ids(state, news))


def _submit_each(
    state: State, news: tuple[NewTask, ...], visible: Patterns
) -> tuple[SubmittedTask | Refused, ...]:
    _require_looked_up(state, news, visible)
    together = _submit(state, news, visible)
    if isinstance(together, Submitted):
        return together.tasks
    replies = [_submit(state, (new,), visible) for new in news]
    return tuple([each.tasks[0] if isinstance(each, Submitted) else each for each in replies])


@handles(
    SetKeyRetention,
    code=39,
    since=KEY_RETENTION_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=all_fields,
)
def set_key_retention(state: State, command: SetKeyRetention) -> Noted:
    """Set how long idempotency keys are kept. Keys that are older are then removed."""
    is_set = state.keys.retention_ms == command.retention_ms
    if is_set or state.machine_version < KEY_RETENTION_FROM:
        return Noted(is_news=False)
    state.keys.set_retention(command.retention_ms, state.now.wall_ms)
    return Noted(is_news=True)


def submit_own(state: State, new: NewTask) -> Submitted | Refused:
    """Like `submit`, for a task of the cluster itself, which cannot wait for a lookup."""
    return _restriction(state, (new,)) or _submit(state, (new,), None)


def add_unchecked(state: State, news: Sequence[NewTask]) -> list[Task]:
    """Add tasks that the cluster creates itself, with unused ids and their types' options."""
    tasks = []
    start = 0
    for end, new in enumerate(news, start=1):
        state.bytes_used += sizes.new_task_bytes(new, state.machine_version)
        if end == len(news) or news[end].spec is not new.spec:
            tasks += _add(state, tuple(news[start:end]))
            start = end
    _block(state, tasks, {})
    return tasks


def _block(state: State, tasks: list[Task], replaced: dict[str, str]) -> None:
    """Let new tasks wait for their dependencies."""
    for task in tasks:
        if task.status is BLOCKED:
            dependencies.begin(state, task, replaced)


def _submit(state: State, news: tuple[NewTask, ...], visible: Patterns) -> Submitted | Refused:
    if state.type_options.bytes_used:
        news = state.type_options.apply(news)
    if visible is not None:
        specs = [new.spec for new in (news[:1] if _have_one_spec(news) else news)]
        for spec in specs:
            if detail := _forbidden(state, spec, visible):
                return Refused(Refusal.FORBIDDEN, detail)
        # The tasks of one command must find each other, whatever the patterns say.
        visible += tuple(dict.fromkeys([spec.queue for spec in specs]))
    news = origins.recorded(state, news)
    if state.maintenance.erasing and (refused := origins.refusal(state, news)):
        return refused
    are_new = _find_new(state, news, visible)
    if isinstance(are_new, Refused):
        return are_new

    if False not in are_new and (len(are_new) == 1 or _have_one_spec(news)):
        tasks = _add(state, news)
        _block(state, tasks, {})
        scheduler.match(state)
        replies = [_new(SubmittedTask, (task.id, task.status, False)) for task in tasks]
    else:
        results = [
            (new.id, _add(state, (new,))[0], False) if is_new else _known(state, new, visible)
            for new, is_new in zip(news, are_new, strict=True)
        ]
        # As a dependency, a duplicate stands for the earlier task, but never for a hidden one.
        replaced = {
            new.id: task_id if task or not lookups.known_task(state, task_id) else ""
            for new, (task_id, task, is_known) in zip(news, results, strict=True)
            if is_known
        }
        _block(state, [task for _, task, is_known in results if task and not is_known], replaced)
        scheduler.match(state)
        replies = [
            _new(SubmittedTask, (task_id, None if task is None else task.status, is_known))
            for task_id, task, is_known in results
        ]
    return _new(Submitted, (tuple(replies),))


def _forbidden(state: State, spec: TaskSpec, visible: Patterns) -> str | None:
    """Why the submitter may not have what *spec* has got from its type."""
    if spec.left_out & QUEUE_LEFT_OUT and not matches(visible, spec.queue):
        return f"the token is not valid for the queue of the type {spec.type}"
    if state.machine_version < HIDDEN_OPTIONS_FROM:
        return None
    option = state.type_options.hidden_option(spec, visible)
    return None if option is None else hidden_option_error(spec, option)


def _find_new(state: State, tasks: tuple[NewTask, ...], visible: Patterns) -> list[bool] | Refused:
    """Find out which tasks are new and reserve memory for them, or refuse the whole command."""
    are_new = []
    by_id: dict[str, NewTask] = {}  # The new tasks that were found so far.
    bodies: dict[str, bytes] = {}  # By new idempotency key.
    unique: dict[tuple[UniqueKey, str | None], None] = {}
    tables = state.tables
    has_settings = bool(tables.queues.with_settings)
    forecast: debouncing.Forecast | None = None
    for new in tasks:
        if new.idempotency is not None:
            body = _earlier_body(state, new.idempotency, bodies, visible)
            if body == new.idempotency.body:  # A stored key alone decides: the id is ignored.
                are_new.append(False)
                continue
            if body is not None:
                return _key_conflict(new.idempotency.key)
        known = tables.tasks.get(new.id) or by_id.get(new.id)
        if known is None and state.looked_up:
            known = lookups.known_task(state, new.id)
        if new.extras is not None and new.extras.debounce is not None:
            forecast = forecast or debouncing.Forecast(state)
            is_new = forecast.adds_task(new, known)
        elif known is None:
            is_new = new.extras is None or not _has_equal(state, new, unique, visible)
        else:
            is_new = _id_conflict(new, known, visible) or False
        if is_new is True:
            by_id[new.id] = new
        elif is_new is not False:
            return is_new
        are_new.append(is_new)
    if bodies and len(state.keys) + len(bodies) > KEYS_MAX:
        return _keys_full(state)
    added = list(by_id.values())
    new_keys = len(bodies) + (_newly_remembered(state, added) if unique else 0)
    later = dependencies.bytes_needed(added)
    return (
        (dependencies.check(state, tasks, are_new, visible) if later else None)
        or _claim(state, added, forecast, keys=new_keys, later=later, has_settings=has_settings)
        or are_new
    )


def _claim(
    state: State,
    added: list[NewTask],
    forecast: debouncing.Forecast | None,
    *,
    keys: int,
    later: int,
    has_settings: bool,
) -> Refused | None:
    """Like `quota.claim`, after a check of the uploads and of the queues' lengths."""
    with_data, stored = added, 0
    if forecast is not None:
        with_data, stored = added + forecast.replacing, forecast.stored
        later += forecast.memory
    return (
        uploads.check(state, with_data)
        or (_over_length(state, added) if has_settings else None)
        or quota.claim(state, added, keys=keys, later=later, stored=stored)
    )


def _earlier_body(
    state: State,
    idempotency: Idempotency,
    earlier: dict[str, bytes],
    visible: Patterns,
) -> bytes | None:
    """The body for which a key is stored, or was used earlier in this command."""
    remembered = duplicates.find_key(state, idempotency, visible)
    body = earlier.get(idempotency.key) if remembered is None else remembered.body
    if body is None:
        earlier[idempotency.key] = idempotency.body
    return body


def _has_equal(
    state: State, new: NewTask, earlier: dict[tuple[UniqueKey, str | None], None], visible: Patterns
) -> bool:
    """Whether *new* duplicates a unique task that is stored or comes earlier in this command."""
    unique = None if new.extras is None else new.extras.unique
    if unique is None:
        return False
    identity = duplicates.identity_of(state, new.spec, unique)
    if identity in earlier or duplicates.find_equal(state, new.spec, unique, visible) is not None:
        return True
    # Record this new task, so that later tasks in the command are compared with it.
    earlier[identity] = None
    return False


def _newly_remembered(state: State, tasks: Iterable[NewTask]) -> int:
    """How many new records in `unique_tasks.recent` these tasks need."""
    count = 0
    for new in tasks:
        unique = None if new.extras is None else new.extras.unique
        if unique is not None and unique.among is UniqueAmong.RECENT:
            scope = duplicates.stored_scope(state, new.spec, unique)
            count += state.unique_tasks.find(unique_key(new.spec, unique), scope) is None
    return count


def _over_length(state: State, tasks: Iterable[NewTask]) -> Refused | None:
    """Return a refusal if *tasks* would make a queue exceed its `max_length`."""
    added: dict[Queue, int] = {}  # How many tasks each queue would get.
    for new in tasks:
        queue = state.tables.queues.by_name.get(new.spec.queue)
        if queue is not None:
            added[queue] = added.get(queue, 0) + 1
    for queue, count in added.items():
        length_max = queue.settings.max_length
        if length_max is not None and queue.waiting + count > length_max:
            return Refused(
                Refusal.QUEUE_FULL,
                f"{queue.waiting:,} tasks wait in the queue {queue.name}, and its max_length is "
                f"{length_max:,}: try again when some of them have started",
                ("queue_full", queue.waiting, queue.name, length_max),
            )
    return None


def _known(state: State, new: NewTask, visible: Patterns) -> tuple[str, Task | None, bool]:
    """Return `(id, task, True)` for a duplicate submission. The task is None if it was removed."""
    key = new.idempotency
    remembered = None if key is None else duplicates.find_key(state, key, visible)
    task_id = _join(state, new, visible) if remembered is None else remembered.task_id
    if key is not None and remembered is None:
        duplicates.remember_key(state, new, task_id, key)
    task = lookups.known_task(state, task_id)
    # If the task was removed, a task in a hidden queue may have reused its id.
    is_shown = task is not None and matches(visible, task.spec.queue)
    return task_id, task if is_shown else None, True


def _join(state: State, new: NewTask, visible: Patterns) -> str:
    """The id of the earlier task that stands for *new*. A debounced one may take its data."""
    extras = new.extras
    if extras is None or lookups.known_task(state, new.id) is not None:
        return new.id
    if extras.unique is None:
        return new.id if extras.debounce is None else debouncing.merge(state, new)
    return duplicates.find_equal(state, new.spec, extras.unique, visible) or new.id


def _id_conflict(new: NewTask, known: Task | NewTask, visible: Patterns) -> Refused | None:
    """Return a refusal unless *new* repeats *known*, an earlier task with the same id."""
    if not matches(visible, known.spec.queue):
        return Refused(Refusal.ID_CONFLICT, f"the id {new.id} is in use: use another id")
    if _is_same(new, known):
        return None
    return Refused(
        Refusal.ID_CONFLICT,
        f"task {new.id} is known with another body: use another id",
        ("id_conflict", new.id),
    )


def _key_conflict(key: str) -> Refused:
    return Refused(
        Refusal.IDEMPOTENCY_CONFLICT,
        f"the idempotency key {key!r} stands for another body: use another key",
        ("key_conflict", key),
    )


def _keys_full(state: State) -> Refused:
    advice = "try again later, or without one"
    if state.machine_version >= KEY_RETENTION_FROM:
        advice += f", or {quota.shorter_retention(state)}"
    return Refused(
        Refusal.IDEMPOTENCY_FULL,
        f"{KEYS_MAX} idempotency keys are remembered, which is the limit: {advice}",
        ("keys_full", KEYS_MAX),
    )


def _is_same(new: NewTask, known: Task | NewTask) -> bool:
    """Whether *new* has the same body as *known*, an earlier task with the same id."""
    if isinstance(known, Task):
        is_alike = _body_of(known) == _body(new, created_at_ms=known.created.wall_ms)
    else:
        is_alike = _body(known) == _body(new)
    return is_alike and payloads.is_same(known.payload, new.payload)


def _body(new: NewTask, *, created_at_ms: int = 0) -> tuple[object, ...]:
    """What must be equal in a repeated submission, besides the payload. All else may differ."""
    spec = spec_as_submitted(new.spec)
    return spec, _run_at_ms(new, created_at_ms), _compared(new.extras or NO_EXTRAS)


def _body_of(task: Task) -> tuple[object, ...]:
    spec = spec_as_submitted(task.spec.plain)
    return spec, task.run_at_ms, _compared(task.extras or NO_EXTRAS)


def _compared(extras: Extras) -> tuple[object, ...]:
    return extras.meta, extras.key, with_origin_tenant(extras, None)[EXTRAS_COMPARED_FROM:]


def _run_at_ms(new: NewTask, now_ms: int) -> int | None:
    if new.run_at_ms is not None:
        return new.run_at_ms
    return now_ms + new.delay_ms if new.delay_ms > 0 else None


def _have_one_spec(tasks: tuple[NewTask, ...]) -> bool:
    return all(new.spec is tasks[0].spec for new in tasks)


def _add(state: State, news: tuple[NewTask, ...]) -> list[Task]:
    """Add new tasks that have the same `TaskSpec`. Their shared records are updated only once."""
    spec = quota.share(state, news[0].spec, len(news))
    tasks = []
    waiting = []
    for new in news:
        task = _new_task(state, new, spec)
        tasks.append(task)
        if task.status is PENDING:
            waiting.append(task)
        elif task.status is BLOCKED:
            spec.moved(SCHEDULED, BLOCKED)  # `submitted` counts it as scheduled.
    spec.tables.listing.extend(tasks)
    spec.submitted(len(waiting), len(tasks) - len(waiting))
    if waiting:
        spec.level.extend(waiting)
        _wait(state, spec, waiting)
    state.submitted(spec, tasks)
    counting.submitted(state, spec, len(tasks))
    return tasks


def _wait(state: State, spec: SharedSpec, tasks: list[Task]) -> None:
    """Pass new tasks to the scheduler, except those whose ordering key another task has locked."""
    ready = []
    for task in tasks:
        key = None if task.extras is None else task.extras.key
        if key is None or keys.claim(spec.queue_record, task, key):
            ready.append(task)
    if spec.queue_record.overruns or spec.queue_record.held_keys:
        ready = [task for task in ready if not keys.is_held_back(task)]
    if ready:
        state.groups.wait(spec, ready, state.ready)


def _new_task(state: State, new: NewTask, spec: SharedSpec) -> Task:
    """Create a task, with its number, sort key and timer, and add it to the table of tasks."""
    now = state.now
    task_id, payload, _, delay_ms, run_at_ms, extras, idempotency = new
    if idempotency is not None:
        duplicates.remember_key(state, new, task_id, idempotency)
    is_dated = is_past_date = False
    if delay_ms > 0 and run_at_ms is None:
        run_at_ms = now.wall_ms + delay_ms
        is_early = True
    elif run_at_ms is None:
        is_early = False
    else:
        is_early = run_at_ms > now.wall_ms + state.calendar_offset_ms
        is_dated = is_early and state.machine_version >= DATES_FROM
        is_past_date = not is_early and state.machine_version >= PAST_DATES_FROM
    state.newest_number = number = state.newest_number + 1
    kept = uploads.take_data(state, new) if new.spec.is_large else state.store(payload)
    if kept is not payload:
        state.disk.bytes_used += payloads.stored_size(kept)
    task = blank_task(task_id, kept, spec, now, number)
    task.extras = extras
    task.run_at_ms = run_at_ms
    if extras is not None and extras.depends_on:
        task.status = BLOCKED
    elif is_early:
        task.status = SCHEDULED
    else:
        task.sort_key = transitions.next_sort_key(state, spec.priority)
    ttl_ms = spec.policy.ttl_ms
    if is_dated:
        task.is_dated = True
    elif is_past_date:
        task.is_past_date = True
    if ttl_ms is not None:
        begins_ms = calendar.run_at_ms(state, task) or 0
        task.expires_at_ms = max(now.wall_ms, begins_ms) + ttl_ms
    if is_early or ttl_ms is not None:
        transitions.set_timer(state, task)
    spec.tables.tasks[task_id] = task
    state.task_opened(task)
    if extras is not None:
        _remember(state, new, task, extras)
    return task


def _remember(state: State, new: NewTask, task: Task, extras: Extras) -> None:
    """Let later submissions find a new task that is unique or debounced."""
    if extras.unique is not None and extras.unique.among is UniqueAmong.RECENT:
        duplicates.remember_unique(state, new.spec, task.id, extras.unique)
    elif extras.debounce is not None:
        debouncing.begin(state, new, task)

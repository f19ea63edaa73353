"""Sorts the tasks of a submission into new ones and duplicates, and claims space for them.

Nothing changes until the claim succeeds, so a refusal leaves the state as it was.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from quorate.base.values import payloads
from quorate.base.values.new_task import NO_EXTRAS, Extras, Idempotency, NewTask, is_same_body
from quorate.base.values.rule_versions import ERASING_FROM, STEP_SUBMISSIONS_FROM
from quorate.cluster.state_machine.archive import lookups
from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.archive.terms import KEY_PREFIX
from quorate.cluster.state_machine.commands import Refusal, Refused
from quorate.cluster.state_machine.debounce import debouncing
from quorate.cluster.state_machine.debounce.records import DebounceKeys
from quorate.cluster.state_machine.idempotency import idempotency_keys
from quorate.cluster.state_machine.idempotency.records import slot_of
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.model import PROCESSING
from quorate.cluster.state_machine.queue_patterns import Patterns, matches
from quorate.cluster.state_machine.records.queues import Queue
from quorate.cluster.state_machine.records.tasks import Task
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.submitting import origins, same_id
from quorate.cluster.state_machine.tasks import uploads
from quorate.cluster.state_machine.type_options.records import OptionsByType
from quorate.cluster.state_machine.unique import duplicates
from quorate.cluster.state_machine.workflows.steps import dependencies, headroom

_ID_VERSION_AT: Final = 14  # The digit of a UUID that has its version.


def require_looked_up(state: State, new_tasks: Sequence[NewTask], visible: Patterns) -> None:
    """Raise `NotLookedUp` unless each task and key that *new_tasks* may refer to is known."""
    if not state.of(Archive).blocks:
        return
    names = []
    has_scoped = False
    for new in new_tasks:
        ids = [new.id]
        if new.idempotency is not None:
            slot = slot_of(new.idempotency.key)
            names.append(KEY_PREFIX + slot)
            ids += [key.task_id for key in lookups.known_keys(state, slot)]
        if new.extras is not None:
            ids += new.extras.depends_on
            if new.extras.origin is not None and state.machine_version >= ERASING_FROM:
                ids.append(new.extras.origin)
            if new.extras.unique is not None:
                (applied,) = state.of(OptionsByType).apply((new,))
                seen = None if visible is None else (*visible, applied.spec.queue)
                ids.append(duplicates.find_equal(state, applied, new.extras.unique, seen) or new.id)
                has_scoped = has_scoped or duplicates.is_scoped(state, new, new.extras.unique)
        names += ids
    lookups.require(state, names)
    if has_scoped:
        lookups.require(state, _equal_ids_of_derived(state, tuple(new_tasks), visible))
    if state.of(DebounceKeys).expiring.first is not None:
        lookups.require(state, debouncing.earlier_ids(state, new_tasks))


def _equal_ids_of_derived(state: State, tasks: tuple[NewTask, ...], visible: Patterns) -> list[str]:
    """A `unique_key` counts within a derived tenant, which only the looked-up origins tell.

    `SubmitEach` may submit the tasks together or one by one, which can derive other tenants.
    """
    tasks = state.of(OptionsByType).apply(tasks)
    seen = None if visible is None else (*visible, *dict.fromkeys([t.spec.queue for t in tasks]))
    alone = [origins.recorded(state, (new,), seen)[0] for new in tasks]
    return [
        duplicates.find_equal(state, new, new.extras.unique, seen) or new.id
        for new in (*origins.recorded(state, tasks, seen), *alone)
        if new.extras is not None and new.extras.unique is not None
    ]


class Triage:
    """The tasks of one command. Each is compared with the stored tasks and with those before it."""

    def __init__(self, state: State, visible: Patterns) -> None:
        self.are_new: list[bool] = []  # For each task so far: False if it is a duplicate.
        self._state, self._visible = state, visible
        self._added: dict[str, NewTask] = {}  # The new tasks, by id.
        self._bodies: dict[str, bytes] = {}  # By new idempotency key.
        self._unique: dict[duplicates.Identity, None] = {}  # Of the new unique tasks.
        self._debounced: debouncing.Forecast | None = None  # Set by the first debounced task.

    def take(self, new: NewTask) -> Refused | None:
        """Add to `are_new` whether the next task is new, or refuse the whole command."""
        key = new.idempotency
        if key is not None and (body := self._earlier_body(key)) is not None:
            self.are_new.append(False)  # A known key alone decides: the id is ignored.
            return self._key_refusal(new, key, body)

        state = self._state
        known = state.tables.tasks.get(new.id) or self._added.get(new.id)
        if known is None and state.of(Archive).looked_up:
            known = lookups.known_task(state, new.id)
        if (known is not None or new.extras is not None) and (refused := self._refusal(new, known)):
            return refused

        is_new = known is None and (new.extras is None or not self._joins(new, new.extras))
        self.are_new.append(is_new)
        if is_new:
            self._added[new.id] = new
        return None

    def claim(self, new_tasks: tuple[NewTask, ...]) -> Refused | None:
        """Check what the new tasks need, and claim their space. Call this after the last `take`."""
        state, added, debounced = self._state, list(self._added.values()), self._debounced
        keys = len(self._bodies)  # The new idempotency keys.
        if keys and (refused := idempotency_keys.refuse_more(state, keys)):
            return refused
        later = dependencies.bytes_needed(added)  # Not 0 exactly if a new task has dependencies.
        if later and (refused := dependencies.check(state, new_tasks, self.are_new, self._visible)):
            return refused
        with_data = (added + debounced.replacing) if debounced else added
        if refused := uploads.check(state, with_data):
            return refused
        may_be_of_step = len(added) == 1 and added[0].extras is not None
        workflow = _workflow_of(state, added[0], self._visible) if may_be_of_step else None
        if workflow is not None:
            refused = headroom.refuse_children(state, workflow)
        else:
            refused = _over_length(state, added) if state.tables.queues.with_settings else None
        if refused:
            return refused

        if self._unique:
            keys += duplicates.new_periods(state, added)
        stored = 0
        if debounced:
            later += debounced.memory
            stored = debounced.stored
        before, is_of_step = state.bytes_used, workflow is not None
        refused = quota.claim(
            state, added, keys=keys, later=later, stored=stored, is_of_step=is_of_step
        )
        if workflow is not None and refused is None:
            on_disk = payloads.new_stored_size(added[0].payload)
            headroom.charge(state, workflow, state.bytes_used - before, on_disk)
        return refused

    def _earlier_body(self, key: Idempotency) -> bytes | None:
        """The body for which a key is stored, or was used earlier in this command.

        If there is none, this notes the key as new, so that the later tasks find it.
        """
        remembered = idempotency_keys.find_key(self._state, key, self._visible)
        body = self._bodies.get(key.key) if remembered is None else remembered.body
        if body is None:
            self._bodies[key.key] = key.body
        return body

    def _key_refusal(self, new: NewTask, key: Idempotency, body: bytes) -> Refused | None:
        """Why *new* is refused. Its *key* was used for *body* before."""
        if not is_same_body(body, key.body):
            return same_id.key_conflict(self._state, new, key, self._visible)
        remembered = idempotency_keys.find_key(self._state, key, self._visible)
        return (
            None if remembered is None else idempotency_keys.refuse_deleted(self._state, remembered)
        )

    def _refusal(self, new: NewTask, known: Task | NewTask | None) -> Refused | None:
        """Why *new* is refused. *known* is the earlier task with its id."""
        if new.extras is not None and new.extras.debounce is not None:
            self._debounced = self._debounced or debouncing.Forecast(self._state)
            return self._debounced.refusal(new, known)
        return None if known is None else same_id.conflict(new, known, self._visible)

    def _joins(self, new: NewTask, extras: Extras) -> bool:
        """Whether a task with another id stands for *new*, which is debounced or unique.

        If not, *new* is noted, so that the later tasks of the command can join it. Call `_refusal`
        first, which sets `_debounced`.
        """
        if extras.debounce is not None and self._debounced is not None:
            return not self._debounced.adds_task(new)
        if extras.unique is None:
            return False
        identities = duplicates.identities_of(self._state, new, extras.unique)
        if any(identity in self._unique for identity in identities):
            return True
        if duplicates.find_equal(self._state, new, extras.unique, self._visible) is not None:
            return True
        self._unique[identities[0]] = None
        return False


def _workflow_of(state: State, new: NewTask, visible: Patterns) -> Task | None:
    """The running workflow whose step submits *new*, which then gets space as a child does.

    Such a task has the workflow as its origin, and the step's key as its id, which is a UUIDv8.
    """
    origin = (new.extras or NO_EXTRAS).origin
    if origin is None or state.machine_version < STEP_SUBMISSIONS_FROM:
        return None
    task = state.task(origin) if new.id.startswith("8", _ID_VERSION_AT) else None
    is_running = task is not None and task.status is PROCESSING
    return task if task and is_running and matches(visible, task.spec.queue) else None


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

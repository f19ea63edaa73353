"""Brings a cluster's limits, queues and schedules in line with what a program declares.

It first plans every change and checks it, so a mistake in one declaration changes nothing. Each
request can be repeated: a run that was interrupted is completed by the next one. It prints nothing.
An *item* is a limit, a queue or a schedule, and its *owners* are the modules that declare it.
"""

from __future__ import annotations

import contextlib
import json
import logging
import shlex
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from quorate.base.errors import ConfigurationError
from quorate.base.values.constants import DEFAULT_QUEUE
from quorate.cli.type_owners import (
    WORKERS,
    TypeOwners,
    aliases_of,
    application_of,
    owners_of_types,
    refuse_unnamed,
    set_type_options,
)
from quorate.client.client import Client
from quorate.client.declarations import Declaration
from quorate.client.errors import Forbidden, InvalidRequest, RequestRefused
from quorate.client.failover import Object
from quorate.client.schedules import times_of
from quorate.cluster.state_machine.model import TaskStatus
from quorate.worker.kept_values import kept
from quorate.worker.loading.declared import (
    Declared,
    Key,
    Modules,
    body_of,
    declared_in,
    digests_in,
    handlers_of,
)
from quorate.worker.loading.encryption_rules import apply_encryption_rules
from quorate.worker.loading.handlers import queue_of
from quorate.worker.loading.modules import covers
from quorate.worker.loading.unserved import is_stub
from quorate.worker.tasks import options_of

log = logging.getLogger(__name__)

_SETTERS = {"limit": "set_limit", "queue": "set_queue", "schedule": "put_schedule"}
_IN_USE = "unfinished tasks name it; --prune removes it when they have ended"
_POSTPONED = "a run has not ended, so only a later apply renames it to {new}"
_DOUBT = (
    "the schedule {old} is paused, and {new} may be its new name or another schedule. To keep the"
    " pause, keep the arguments for now, and list the old type in former_names if it has changed."
    " To let {new} run: quorate schedules delete {old}"
)
_UNFINISHED = {status.value for status in TaskStatus if not status.is_final}

StoredCheck = Callable[[Object], None]  # Raises if a stored schedule must not be replaced.


class Change(NamedTuple):
    """What happens to one limit, queue, schedule or task type."""

    kind: str
    name: str
    # One of created, updated, adopted, shared, unchanged, renamed, deleted, disowned and kept.
    change: str
    note: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ApplyOptions:
    """The options of `quorate apply`."""

    prune: bool = False
    dry_run: bool = False
    application: str | None = None  # It is put before the names of the modules.
    taken_over: tuple[str, ...] = ()  # Further owners whose items count as the modules' own.
    check_stored: StoredCheck | None = None

    def owners(self, modules: Iterable[str]) -> set[str]:
        """The names under which the cluster records these modules."""
        return {f"{self.application}:{name}" if self.application else name for name in modules}


@dataclass(slots=True)
class _Step:
    """The requests for one item, in the order of the fields."""

    key: Key
    change: str
    note: str | None = None
    body: Object | None = None  # The request that sets the item, without its owners.
    claimed: set[str] = field(default_factory=set)  # The owners to send with that request.
    pause: Object | None = None  # The request that pauses a schedule.
    leaving: set[str] = field(default_factory=set)  # The owners to remove from the item.


async def apply_declarations(
    client: Client, modules: Modules, options: ApplyOptions
) -> AsyncIterator[Change]:
    """Apply what the modules declare, and yield each change when it has been made.

    Raises:
        ConfigurationError: a declaration is invalid, or would change what others may own.
        QuorateError: a request has failed.
    """
    plan = _Plan(await _read_existing(client), options, modules)
    steps = await _steps_of(client, plan, modules, options)
    plan.check_removals(steps)
    steps = plan.with_safe_renames(steps)
    await _check_token(client, steps)
    handlers = handlers_of(modules)
    with contextlib.suppress(RequestRefused):  # `apply_types` reports that.
        await set_type_options(client, handlers, dry_run=True)
    type_owners = TypeOwners(client, handlers, options.application, [*modules], options.taken_over)
    shared = await type_owners.check()
    if not options.dry_run:
        await type_owners.claim(prune=options.prune)
    for name, owner in shared.items():
        yield Change("type", name, "unchanged", f"belongs to {owner}")
    # Before the schedules, because the data of a changed one must fit the rule of its type.
    for name, change in await apply_encryption_rules(client, handlers, dry_run=options.dry_run):
        yield Change("encryption", name, change)
    for step in steps:
        if not options.dry_run:
            await _carry_out(client, step, {})
        yield Change(*step.key, step.change, step.note)
    if not options.dry_run:
        digests = {min(options.owners([name])): d for name, d in digests_in(modules).items()}
        with contextlib.suppress(RequestRefused):  # Workers then only look for missing items.
            await client.call("declare", {"modules": digests})


async def apply_turn(
    client: Client,
    modules: Modules,
    options: ApplyOptions,
    worker_id: str,
    *,
    only_renames: bool = False,
) -> list[Change]:
    """Like `apply_declarations`, for a worker. It prunes only schedules, and changes no type."""
    existing, handlers = await _read_existing(client), handlers_of(modules)
    plan = _Plan(existing, options, modules)
    scheduled = {item["task"]["type"] for key, item in existing.items() if key.kind == "schedule"}
    for type_, alias in await aliases_of(client, sorted(scheduled - handlers.keys())):
        if alias in handlers:  # This is a rollback, after a deployment has renamed the type.
            plan.new_names[type_] = handlers[alias].name
    steps = plan.with_safe_renames(await _steps_of(client, plan, modules, options))
    steps = [step for step in steps if not only_renames or plan.is_rename(step)]
    for step in steps:
        await _carry_out(client, step, {"worker": worker_id})
    return [Change(*step.key, step.change, step.note) for step in steps]


def is_postponed(change: Change) -> bool:
    """Whether a schedule has kept its old name, so that it must be applied again."""
    return (change.note or "").startswith(_POSTPONED.format(new=""))


async def left_to_workers(client: Client, modules: Modules) -> list[str]:
    """Those of *modules* of whose items and types `quorate apply` owns none.

    There are none if the token lacks the role `operate` for all queues.
    """
    try:
        owned = (await owners_of_types(client, handlers_of(modules))).values()
    except Forbidden:
        return []
    existing, declared = await _read_existing(client), declared_in(modules)
    taken = set()
    for key, item in existing.items():
        for owner in item["owners"]:
            if application_of(owner) != WORKERS:
                taken |= {name for name in modules if covers(owner, name) or covers(name, owner)}
                taken |= {*declared[key].modules} if key in declared else set()
    types = {type_ for of_owner in owned for type_ in of_owner}
    return [
        name
        for name, objects in modules.items()
        if name not in taken and types.isdisjoint(handlers_of({name: objects}))
    ]


async def _steps_of(
    client: Client, plan: _Plan, modules: Modules, options: ApplyOptions
) -> list[_Step]:
    for key, stored in plan.existing.items():
        if options.check_stored and key.kind == "schedule":
            options.check_stored(stored)
    for key, declared in declared_in(modules).items():
        plan.declare(
            key, declared, is_change=await _is_change(client, key, declared, plan.existing)
        )
    return plan.finish()


async def apply_types(client: Client, modules: Modules, options: ApplyOptions) -> list[Change]:
    """Make the handlers' options the defaults of their types, and return what that changes.

    Call `apply_declarations` first, which checks that they are valid, and ours to set.
    A refusal is only logged, because most workers set these options when they register.
    """
    handlers = handlers_of(modules)
    try:
        reply = await set_type_options(client, handlers, dry_run=options.dry_run)
    except RequestRefused as error:
        if any(options_of(handlers).values()):
            log.warning("the options of @task were not applied: %s", error)
        return []
    notes: dict[str, list[str]] = {name: [] for name in reply["changed"]}
    for change in reply["options"]:
        old, new = (_format_value(change[side]) for side in ("old", "new"))
        notes[change["type"]].append(f"{change['option']}: {old} -> {new}")
    return [Change("type", name, "updated", ", ".join(notes[name]) or None) for name in notes]


def _format_value(value: object) -> str:
    return "unset" if value is None else json.dumps(value, ensure_ascii=False)


def renamed_schedules(
    schedules: Iterable[Mapping[str, Any]], modules: Modules, options: ApplyOptions
) -> set[str]:
    """The names of the *schedules* that applying would replace by one with another name."""
    existing = {Key("schedule", schedule["name"]): {**schedule} for schedule in schedules}
    plan = _Plan(existing, options, modules)
    for key, declared in declared_in(modules).items():
        with contextlib.suppress(ConfigurationError):  # Another's schedule replaces none of ours.
            plan.declare(key, declared, is_change=key not in existing)
    return {step.key.name for step in plan.finish() if step.change == "renamed"}


class _Plan:
    """Decides on the steps: call `declare` for each item, then `finish`. It sends no request."""

    def __init__(self, existing: Mapping[Key, Object], options: ApplyOptions, modules: Modules):
        self.existing = existing
        self._options = options
        named = (
            options.owners(modules) | {*options.taken_over} | {f"{WORKERS}:{m}" for m in modules}
        )
        self._declared = declared_in(modules).keys()
        self._is_of_worker = options.application == WORKERS
        owners = {owner for key in existing for owner in self._owners(key)}
        self._ours = {owner for owner in owners if any(covers(name, owner) for name in named)}
        self._steps: dict[Key, _Step] = {}
        self._schedules: dict[Key, Object] = {}  # The request for each declared schedule.
        self._renames: list[tuple[_Step, _Step]] = []  # The old and the new schedule.
        self._handlers = handlers_of(modules)
        handlers = self._handlers.items()
        # Maps each former name of a task type to the current name.
        self.new_names = {old: handler.name for old, handler in handlers if old != handler.name}

    def declare(self, key: Key, declared: Declared, *, is_change: bool) -> None:
        """Plan for an item that the modules declare."""
        owners, declaring = self._owners(key), self._options.owners(declared.modules)
        ours = self._our_owners(key)
        others = ", ".join(sorted(owners - ours))
        if not (ours or self._options.application) and (is_change or key.kind == "schedule"):
            refuse_unnamed(f"the {key.kind} {key.name}", owners, declared.modules)
        if is_change and owners and not ours:
            raise ConfigurationError(
                f"the {key.kind} {key.name} belongs to {others}, and has other settings there:"
                " choose another name or, if you have renamed the module, use"
                f" --take-over {shlex.quote(min(owners))}"
            )
        if key not in self.existing:
            change = "created" if is_change else "unchanged"
        elif is_change:
            change = "updated"
        elif ours:
            change = "unchanged"
        else:
            change = "shared" if owners else "adopted"
        note = f"also declared in {others}" if others else None
        step = self._steps[key] = _Step(key, change, note)
        if is_change or (key in self.existing and not declaring <= owners):
            # A module that has passed the item on to another still has to allow the change.
            step.body, step.claimed = body_of(key, declared.value), declaring | ours
        step.leaving = set() if self._is_of_worker else ours - declaring
        if key.kind == "schedule":
            self._schedules[key] = body_of(key, declared.value)

    def finish(self) -> list[_Step]:
        """Plan for the items that the modules no longer declare, and return all steps in order."""
        stale = [
            _Step(key, "deleted", leaving=ours)
            for key in sorted(self.existing.keys() - self._steps.keys())
            if (ours := self._our_owners(key))
        ]
        renamed = self._renamed([s for s in stale if not self._is_of_worker or self._serves(s.key)])
        stale = [step for step in stale if step not in renamed]
        for step in stale:
            others = ", ".join(sorted(self._owners(step.key) - step.leaving))
            is_pruned = self._options.prune
            if self._is_of_worker and step.key.kind == "schedule":
                is_pruned = self._is_handled(step.key) or bool(others)
            if not is_pruned:
                note = "no longer declared; --prune removes it"
                if doubtful := self._doubtful(step):
                    flags = _take_over(doubtful)
                    note = f"not declared here; if it is yours, --prune {flags} removes it"
                step.change, step.leaving = "kept", set()
                step.note = self._twin_note(step.key) or note
            elif others:
                step.change, step.note = "disowned", f"still declared in {others}"
                if step.key.kind == "schedule":
                    flags = _take_over(self._owners(step.key) - step.leaving)
                    step.note += f", so it goes on; if that is yours too, add {flags}"
            elif self._options.dry_run and _is_in_use(self.existing[step.key]):
                step.change, step.note = "kept", _IN_USE
        # A renamed schedule is deleted before its successor is set, so both never submit a task.
        # Limits and queues are set before the schedules that use them, and deleted after them.
        steps = self._steps.values()
        return [
            *(step for step in steps if step.key.kind != "schedule"),
            *renamed,
            *(step for step in steps if step.key.kind == "schedule"),
            *reversed(stale),
        ]

    def check_removals(self, steps: list[_Step]) -> None:
        """Refuse to remove an item if only the name of a module says that it is ours.

        Raises:
            ConfigurationError: the item may belong to another application with such a module.
        """
        doubtful = {step.key: owners for step in steps if (owners := self._doubtful(step))}
        if doubtful:
            items = ", ".join(f"the {kind} {name}" for kind, name in sorted(doubtful))
            names = sorted(set[str]().union(*doubtful.values()))
            raise ConfigurationError(
                f"this would remove {items}, but another application may also have a module called"
                f" {' or '.join(names)}. If all of that is yours, add {_take_over(names)} once."
                " Also give --application NAME from now on, so that the cluster knows what is yours"
            )

    def _doubtful(self, step: _Step) -> set[str]:
        """The owners that leave an undeclared item, if they may be another application's."""
        if step.key in self._steps or self._is_handled(step.key):
            return set()
        return {
            owner
            for owner in step.leaving
            if not any(covers(name, owner) for name in self._options.taken_over)
            and (not self._options.application or application_of(owner) == WORKERS)
        }

    def with_safe_renames(self, steps: list[_Step]) -> list[_Step]:
        """Carry pauses over to new names, and postpone the renames that would let runs overlap.

        Raises:
            ConfigurationError: a new schedule may or may not be a paused one under another name.
        """
        for old, new in self._renames:
            stored, body = self.existing[old.key], self._schedules[new.key]
            is_certain = self._is_same_task(stored["task"], body["task"])
            if stored["paused"]:
                if not is_certain:
                    raise ConfigurationError(_DOUBT.format(old=old.key.name, new=new.key.name))
                new.pause = {"name": new.key.name, "note": stored["note"]}
                new.note = f"{new.note}, and is paused too"
            # `overlap` counts the tasks of one name. Other owners must keep their settings.
            is_ours = old.leaving == self._owners(old.key)
            can_end = stored["task"]["type"] in self._handlers  # It cannot after a rollback.
            if (
                is_certain
                and is_ours
                and can_end
                and _is_running(stored)
                and body.get("overlap") != "allow"
            ):
                old.change, old.note = "updated", _POSTPONED.format(new=new.key.name)
                old.body, old.claimed = body | {"name": old.key.name}, new.claimed | old.leaving
                old.leaving -= new.claimed
                steps = [old if step is new else step for step in steps if step is not old]
        return steps

    def is_rename(self, step: _Step) -> bool:
        """Whether *step* is about the old or the new name of a schedule."""
        return any(step is each for pair in self._renames for each in pair)

    def _is_same_task(self, old: Object, new: Object) -> bool:
        is_same_type = new["type"] in (old["type"], self.new_names.get(old["type"]))
        return is_same_type and bool(old["data"] == kept(new["data"]))

    def _is_handled(self, key: Key) -> bool:
        """Whether an item is a schedule whose tasks the modules' own handlers run."""
        if not self._serves(key):
            return False
        schedule = self.existing[key]
        type_ = schedule["task"]["type"]
        return type_ in self.new_names or queue_of(self._handlers[type_]) == _queue_of(schedule)

    def _serves(self, key: Key) -> bool:
        """Whether an item is a schedule for one of the modules' types, in whichever queue."""
        type_ = self.existing[key].get("task", {}).get("type")
        return type_ in self._handlers or type_ in self.new_names

    def _renamed(self, stale: list[_Step]) -> list[_Step]:
        """Pair undeclared schedules with similar new ones, the most similar first.

        It updates both steps of each pair, and returns the steps of the old schedules.
        """
        pairs = [
            (likeness, old, self._steps[new])
            for old in stale
            if old.key.kind == "schedule"
            for new in self._schedules
            if (likeness := self._likeness(old.key, new))
        ]
        renamed: list[_Step] = []
        for _, old, step in sorted(pairs, key=lambda pair: -pair[0]):
            if old.change == "renamed" or step.note is not None:  # Paired already, or shared.
                continue
            old.change, old.note = "renamed", f"to {step.key.name}"
            step.note = f"replaces {old.key.name}"
            if step.change == "created":
                self._renames.append((old, step))
            renamed.append(old)
        return renamed

    def _likeness(self, old_key: Key, new_key: Key) -> int:
        """How likely a declared schedule is an old one under another name; 0 if it is not.

        If its `name` was changed, a schedule keeps its task's type. If its function was renamed, it
        keeps its times, data and queue. A match by `former_names` is certain, so it also counts if
        an earlier run has already created the new schedule.

        The ranks: 3 to 5 for the same or a former type, 2 for a renamed function, and 1 for a new
        schedule that exists already.
        """
        old, new = self.existing[old_key], self._schedules[new_key]
        type_, new_type = old["task"]["type"], new["task"]["type"]
        is_former = self.new_names.get(type_) == new_type
        has_times = times_of(old) == times_of(new)
        has_data = old["task"]["data"] == new["task"]["data"]
        if new_key in self.existing:
            return int(is_former and has_times and has_data)
        if is_former or type_ == new_type:
            return int(3 + has_times + has_data)
        if type_ in self.new_names:  # Its successor is known, and is another task.
            return 0
        return 2 if has_times and has_data and _queue_of(old) == _queue_of(new) else 0

    def _twin_note(self, key: Key) -> str | None:
        """The warning for a kept schedule, if a new one in another queue looks like its copy."""
        if key.kind != "schedule":
            return None
        old = self.existing[key]
        for new_key, new in self._schedules.items():
            is_alike = times_of(old) == times_of(new) and old["task"]["data"] == new["task"]["data"]
            if is_alike and new_key not in self.existing and _queue_of(old) != _queue_of(new):
                return (
                    f"both this and {new_key.name} run, at the same times but in different queues."
                    f" If you have renamed it: quorate schedules delete {shlex.quote(key.name)}"
                )
        return None

    def _our_owners(self, key: Key) -> set[str]:
        """The owners of an item that count as the modules' own.

        The schedule of a former task type may belong to a former module of the application. What a
        worker has applied passes to any module that declares it, or has its handler.
        """
        owners = self._owners(key)
        type_ = self.existing.get(key, {}).get("task", {}).get("type")
        handler = self._handlers.get(type_)  # A stub may stand for another application's.
        is_ours = key in self._declared or (
            key in self.existing and self._is_handled(key) and not (handler and is_stub(handler))
        )
        applications = {WORKERS} if is_ours else set()
        if type_ in self.new_names:
            applications |= {WORKERS, self._options.application or ""}
        return {o for o in owners if o in self._ours or application_of(o) in applications}

    def _owners(self, key: Key) -> set[str]:
        return set(self.existing.get(key, {}).get("owners", ()))


def _take_over(owners: Iterable[str]) -> str:
    return " ".join(f"--take-over {shlex.quote(owner)}" for owner in sorted(owners))


def _is_running(schedule: Object) -> bool:
    """Whether the last task of a schedule has not ended."""
    return schedule["last"] is not None and schedule["last"]["status"] in _UNFINISHED


def _is_in_use(item: Object) -> bool:
    """Whether *item* is a limit under which tasks run or wait. Delayed tasks do not show here."""
    return bool(item.get("in_use") or ("in_use" in item and item["waiting"]))


async def _carry_out(client: Client, step: _Step, fence: Object) -> None:
    kind, name = step.key
    if step.body is not None:
        await client.call(_SETTERS[kind], step.body | {"owners": sorted(step.claimed)} | fence)
    if step.pause is not None:
        await client.call("pause_schedule", step.pause)
    if not step.leaving:
        return
    try:
        body = {"name": name, "owners": sorted(step.leaving), **fence}
        reply = await client.call(f"disown_{kind}", body)
    except RequestRefused as error:
        if error.code != f"{kind}_unknown":  # A repeated request finds the item deleted.
            raise
        return
    if step.leaving.intersection(reply["owners"]):
        step.change, step.note = "kept", _IN_USE


async def _check_token(client: Client, steps: list[_Step]) -> None:
    from quorate.gateway.access.roles import Role, queues_with  # noqa: PLC0415 - Not for workers.

    changed = [step.key for step in steps if step.body or step.leaving]
    limits = [key.name for key in changed if key.kind == "limit"]
    token = await client.call("access", {}) if limits else None
    if token and (queues := queues_with(token, Role.OPERATE)):
        raise ConfigurationError(
            f"changing the limit {limits[0]} needs a token for all queues, but the token"
            f" {token['name']} is valid only for {', '.join(queues)}"
        )


async def _read_existing(client: Client) -> dict[Key, Object]:
    """The limits, the queues that have settings, and the schedules, as the cluster shows them."""
    queues: list[Object] = [{**queue, **queue["settings"]} for queue in await client.queues()]
    unset = Declaration("unset", {})
    return {
        **{Key("limit", limit["name"]): {**limit} for limit in await client.limits()},
        **{Key("queue", queue["name"]): queue for queue in queues if not unset.matches(queue)},
        **{Key("schedule", item["name"]): {**item} for item in await client.schedules()},
    }


async def _is_change(
    client: Client, key: Key, declared: Declared, existing: Mapping[Key, Object]
) -> bool:
    if isinstance(declared.value, Declaration):
        return not declared.value.matches(existing.get(key, {}))
    try:
        reply = await client.call("put_schedule", body_of(key, declared.value) | {"dry_run": True})
    except InvalidRequest as error:
        raise ConfigurationError(f"the schedule {key.name} is invalid: {error}") from None
    return bool(reply["change"] != "none")


def _queue_of(schedule: Object) -> str:
    return str(schedule["task"].get("queue") or DEFAULT_QUEUE)

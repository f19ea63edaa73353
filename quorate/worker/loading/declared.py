"""Finds the limits, queues and schedules that a program declares. It does no I/O."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Mapping
from hashlib import blake2b
from itertools import chain
from typing import Any, Literal, NamedTuple

from quorate.base.errors import ConfigurationError
from quorate.base.values.constants import UNDECLARED
from quorate.client.declarations import Declaration, Limit
from quorate.client.schedules import schedule_body
from quorate.protocol.validation.task_options import SCHEDULED_TASK
from quorate.protocol.wire.encoding import Format, decode, encode
from quorate.worker.handler import Handler
from quorate.worker.loading.handlers import by_type, handlers_among, objects_of, queue_of
from quorate.worker.loading.unserved import is_stub
from quorate.worker.schedules import Stated, schedules_of

Kind = Literal["limit", "queue", "schedule"]


class Key(NamedTuple):
    """What identifies a limit, a queue or a schedule."""

    kind: Kind
    name: str


class Declared(NamedTuple):
    """What a program declares for one key, and in which of its modules."""

    value: Declaration | Stated
    modules: tuple[str, ...]


Modules = Mapping[str, Iterable[object]]  # The objects in each module, by its name or pattern.


def load_objects(module_names: Iterable[str]) -> Modules:
    """Import the modules, and return their objects.

    Raises:
        ConfigurationError: a module was not found.
    """
    return {name: objects_of(name) for name in module_names}


def declared_in(modules: Modules) -> dict[Key, Declared]:
    """Collect all that the modules declare, sorted by kind and name.

    Raises:
        ConfigurationError: there are two different declarations of one name, or one is invalid.
    """
    objects = {module: list(items) for module, items in modules.items()}
    handlers = {module: handlers_among(items) for module, items in objects.items()}
    all_handlers = [handler for group in handlers.values() for handler in group]
    by_type(all_handlers)  # Raises if two functions handle one type.
    schedules = schedules_of(all_handlers)
    values: dict[Key, Declaration | Stated] = {}
    owners: dict[Key, dict[str, None]] = {}  # The modules of each key, as an ordered set.
    for module, items in objects.items():
        for declaration in declarations_in(items):
            key = Key("limit" if isinstance(declaration, Limit) else "queue", declaration.name)
            if (other := values.setdefault(key, declaration)) != declaration:
                raise ConfigurationError(
                    f"the {key.kind} {key.name} is declared twice: {other} and {declaration}"
                )
            owners.setdefault(key, {})[module] = None
        for name in (schedule.name for h in handlers[module] for schedule in h.schedules):
            _check_task(name, schedules[name])
            values[Key("schedule", name)] = schedules[name]
            owners.setdefault(Key("schedule", name), {})[module] = None
    return {key: Declared(values[key], tuple(owners[key])) for key in sorted(values)}


def _check_task(name: str, schedule: Stated) -> None:
    task = schedule_body(name, *schedule)["task"] | {"data": None}
    as_sent = decode(encode(task, Format.MSGPACK), Format.MSGPACK)
    for path, rule in SCHEDULED_TASK.read(as_sent).errors:
        raise ConfigurationError(f"the schedule {name} is invalid: task.{path} {rule}")


def body_of(key: Key, value: Declaration | Stated) -> dict[str, Any]:
    """The request that sets an item."""
    if isinstance(value, Declaration):
        return {"name": key.name, **dict(sorted(value.settings.items()))}
    return schedule_body(key.name, value.task, value.options)


def digests_in(modules: Modules) -> dict[str, dict[str, str]]:
    """For each module, the digest of each of its items, as the route `declare` takes them.

    The names of a renamed or scheduled type count as items, so that modules can be renamed too.
    Its other types and its queues tell it from another application's module of the same name.
    """
    digests: dict[str, dict[str, str]] = {name: {} for name in modules}
    for key, (value, names) in declared_in(modules).items():
        for name in names:
            digests[name][" ".join(key)] = _digest(body_of(key, value))
    for name, objects in modules.items():
        for type_, handler in handlers_of({name: objects}).items():
            if handler.schedules or handler.former_names:
                digests[name][f"type {type_}"] = _digest(handler.name)
            if not is_stub(handler):
                digests[name].setdefault(f"type {type_}", UNDECLARED)
                digests[name][f"uses {queue_of(handler)}"] = UNDECLARED
    return digests


def _digest(value: object) -> str:
    return blake2b(encode(value, Format.MSGPACK), digest_size=16).hexdigest()


def handlers_of(modules: Modules) -> dict[str, Handler[..., Any]]:
    """The handlers in the modules, by task type."""
    return by_type([handler for items in modules.values() for handler in handlers_among(items)])


def settings_in(objects: Iterable[object]) -> list[Declaration]:
    """The limits and the queues that `declarations_in` finds. Raises as `limits_in`."""
    found = list(declarations_in(list(objects)))
    return [*limits_in(found), *dict.fromkeys(i for i in found if not isinstance(i, Limit))]


def limits_in(objects: Iterable[object]) -> list[Limit]:
    """The limits among *objects*, and those of the handlers among them, sorted by name.

    Raises:
        ConfigurationError: there are two different declarations of one name.
    """
    limits: dict[str, Limit] = {}
    for limit in declarations_in(list(objects)):
        if isinstance(limit, Limit) and (other := limits.setdefault(limit.name, limit)) != limit:
            raise ConfigurationError(
                f"the limit {limit.name} is declared twice: {other} and {limit}"
            )
    return [limits[name] for name in sorted(limits)]


def declarations_in(objects: list[object]) -> Iterator[Declaration]:
    """The declarations among *objects*, and in the options and the modules of their handlers."""
    handlers = handlers_among(objects)
    module_names = dict.fromkeys(handler.function.__module__ for handler in handlers)
    candidates = list(objects)
    for name in module_names:
        candidates += getattr(sys.modules.get(name), "__dict__", {}).values()
    for handler in handlers:
        candidates.append(handler.options.get("queue"))
        if isinstance(limits := handler.options.get("limits"), Iterable):
            candidates += list(limits)
    for value in chain.from_iterable(map(_contents, candidates)):
        # `isinstance` alone would evaluate lazy objects, such as Django's settings.
        if issubclass(type(value), Declaration) and isinstance(value, Declaration):
            yield value


def _contents(value: Any) -> list[object]:
    """The values in a plain collection, such as a dict with a limit for each host; else *value*."""
    if type(value) is dict:
        return list(value.values())
    return list(value) if type(value) in (list, tuple, set, frozenset) else [value]

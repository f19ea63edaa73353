"""What the audit trail says about the request that is being answered.

It must keep no content of tasks and nothing that was searched for, because erasing a tenant leaves
the trail as it is. So it keeps the values of the listed fields only, and the names of the others.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, NamedTuple, TypeVar

from quorate.cluster.state_machine.audit.recording import Audited, AuditedSubmission, Subject
from quorate.cluster.state_machine.commands import Command, innermost
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.registry import SUBMISSION
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.gateway.access.permits import current_caller

R = TypeVar("R")

NOT_KEPT = "(not kept)"
VALUE_CHARACTERS_MAX = 1_000  # As JSON. A longer value is not kept.
KEPT_FIELDS = frozenset({
    # Actions on tasks, and their filters.
    "force", "signals", "all", "status", "queue", "type", "worker", "code_version", "schedule",
    "tenant", "origin", "parent", "needs_limit", "damaged", "children", "alone", "keep_keys",
    "from_start", "overtaken", "paused",
    "created_after", "created_before", "finished_after", "finished_before", "over", "group",
    "in_maintenance",
    # Queues and limits.
    "max_concurrency", "rate", "max_length", "weight", "tenant_concurrency", "tenant_rate",
    "tenant_weights", "concurrency", "per", "only_if_missing", "keep", "owners",
    # Schedules, and the options of their tasks and of types.
    "cron", "every", "timezone", "overlap", "catch_up", "jitter", "starts_at", "ends_at",
    "priority", "max_attempts", "backoff", "timeout", "ttl", "retention", "requires", "limits",
    "notify", "application", "prune",
    # The cluster.
    "raft", "to", "reason", "days",
})  # fmt: skip
_IGNORED_FIELDS = ("id", "dry_run", "wait")  # These say nothing about the action.
_TARGETS = ("tenant", "queue", "type", "to", "id")  # The first one set, if the path has no target.
_MENTIONS = ("tenant", "queue", "type", "parent", "origin", "schedule", "worker")


class Action(NamedTuple):
    """A valid request to an audited route."""

    name: str
    path_parameter: str | None
    fields: Mapping[str, Any]  # Those of the query or the body, as they were sent.


# Callbacks and tasks inherit this context and may outlive the request, whose end empties the list.
_current: ContextVar[Sequence[Action]] = ContextVar("actions", default=())
current_actions = _current.get


@contextmanager
def performing(action: Action) -> Iterator[None]:
    """Record the commands of this context as *action*."""
    actions = [action]
    token = _current.set(actions)
    try:
        yield
    finally:
        actions.clear()
        _current.reset(token)


def audited(command: Command[R]) -> Command[R]:
    """Add the current action's audit record to *command*, if commands of its type are signed."""
    actions = current_actions()
    caller = current_caller()
    inner = innermost(command)
    declared = COMMANDS[type(inner)]
    if not actions or not declared.is_signed:
        return command
    wrapper = AuditedSubmission if declared.traffic is SUBMISSION else Audited
    by = None if caller is None else caller.name
    return wrapper(command, actions[0].name, by, _subjects(actions[0], inner))


def subject_of(fields: Mapping[str, Any], path_parameter: str | None = None) -> Subject:
    """What the trail keeps of a request."""
    target = next(filter(None, [path_parameter, *map(fields.get, _TARGETS)]), None)
    return target, _json(_kept_fields(fields))


def mentions_of(target: str) -> tuple[str, ...]:
    """The JSON fragments by which a record's details can mention *target*, for searches."""
    return tuple(f'"{field}":{_json(target)}' for field in _MENTIONS)


def _subjects(action: Action, command: Command[Any]) -> tuple[Subject, ...]:
    fields = action.fields
    if isinstance(command, SetTypeOptions):  # Each type gets a record of its own.
        options = fields.get("options") or {}
        types = dict.fromkeys([*command.types, *(entry.type for entry in command.options)])
        return tuple((type_, _json(_kept_fields(options.get(type_) or {}))) for type_ in types)
    return (subject_of(fields, action.path_parameter),)


def _kept_fields(fields: Mapping[str, Any]) -> dict[str, object]:
    kept: dict[str, object] = {}
    for name, value in fields.items():
        if name == "task":
            kept[name] = _kept_fields(value)
        elif value not in (None, []) and name not in _IGNORED_FIELDS:
            is_kept = name in KEPT_FIELDS and len(_json(value)) <= VALUE_CHARACTERS_MAX
            kept[name] = value if is_kept else NOT_KEPT
    return kept


def _json(value: object) -> str:
    return json.dumps(value, separators=(",", ":"))

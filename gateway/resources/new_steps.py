"""Turn the steps that a worker sends into a command. Invalid ones never get into the log."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorate.cluster.state_machine.new_task import NewTask
from quorate.cluster.state_machine.step_values import (
    BATCH_STEPS_MAX,
    CANCEL,
    DEPENDENCY_PREFIX,
    SIGNAL_PREFIX,
    STEPS_FROM,
)
from quorate.cluster.state_machine.workflows.commands import AddSteps, NewStep
from quorate.gateway.resources import polls, submissions
from quorate.gateway.resources.attempts import EXCEPTION, LEASE_TOKEN, packed_exception
from quorate.gateway.resources.step_pages import CURSOR, check_step_name, cursor_of
from quorate.gateway.resources.submissions import bounded
from quorate.gateway.resources.task_options import CHILD_TASK, NOT_OF_CHILD, check_seconds
from quorate.gateway.schema import field_types
from quorate.gateway.schema.field_types import Check, Invalid
from quorate.gateway.schema.fields import Field, Members, Shape
from quorate.gateway.server.calls import Body, BodyParser
from quorate.gateway.wire.encoding import Format, encode

Adding = Callable[[str], AddSteps]  # Makes the command for a task's id.

_RESERVED_PREFIXES = (SIGNAL_PREFIX, DEPENDENCY_PREFIX)
_RESERVED = f"^({CANCEL}$|{'|'.join(_RESERVED_PREFIXES)})"


def _name(value: object) -> str:
    name = check_step_name.read(value)
    if name == CANCEL or name.startswith(_RESERVED_PREFIXES):
        raise field_types.refused(f"{field_types.shown(name)} is reserved for the cluster")
    return name


def _child(value: object) -> object:
    """Refuse the options that a child cannot have. `submissions.py` checks the others."""
    if isinstance(value, dict) and not NOT_OF_CHILD.isdisjoint(value):
        names = sorted(NOT_OF_CHILD.intersection(value))
        raise Invalid(*((f".{name}", "cannot be given for a child task") for name in names))
    return value


def _true(value: object) -> bool:
    if value is not True:
        raise field_types.refused(f"must be true, not {field_types.shown(value)}")
    return True


NAME = Field(
    "name",
    Check(_name, {**check_step_name.schema, "not": {"pattern": _RESERVED}}),
    "The full name, such as `reserve#1`. A step that exists is left as it is.",
    is_required=True,
)
RESULT = Field("result", field_types.anything, "The result of a function; 1 MiB at most.")
ERROR = Field("error", field_types.string, "The error of a function; 1 MiB at most.")
SLEEP = Field("sleep", check_seconds, "Seconds until the step completes.")
UNTIL = Field("until", field_types.instant, "The time at which the step completes.")
TASK = Field("task", Check(_child, CHILD_TASK.schema), "A child task, whose end ends the step.")
CANCELS = Field(
    "cancel", Check(_true, {"const": True}), "Cancels the step if it is open, and its child."
)
_OUTCOMES: tuple[Field[Any], ...] = (RESULT, ERROR, SLEEP, UNTIL, TASK, CANCELS)
_STEP = Shape(
    "NewStep",
    *(NAME, *_OUTCOMES, Field(EXCEPTION.name, EXCEPTION.check, "With `error`; 32 KiB at most.")),
    what="a step",
    rule={
        "oneOf": [{"required": [field.name]} for field in _OUTCOMES],
        "dependentRequired": {EXCEPTION.name: [ERROR.name]},
    },
)


def _step(value: object) -> Members:
    step = _STEP.read(value)
    step.end()
    has_exception = EXCEPTION.name in step.values
    if len(step.values) != 2 + has_exception:
        names = ", ".join(field.name for field in _OUTCOMES)
        raise field_types.refused(f"must have exactly one of {names}")
    if has_exception and not step.has(ERROR):
        raise Invalid((f".{EXCEPTION.name}", f"can only be given together with {ERROR.name}"))
    return step


STEPS = Field(
    "steps",
    field_types.list_of(Check(_step, _STEP.schema), items_max=BATCH_STEPS_MAX),
    "The steps; either all are added or none.",
    is_required=True,
)
KNOWN = Field(
    "cursor",
    field_types.or_null(polls.check_cursor(CURSOR)),
    "The `next` value of the last page that the handler knew. The response continues there.",
)
CONTINUES = Field(
    "continues",
    field_types.boolean,
    "`true` if the handler decided on these steps together with earlier ones. They are then no "
    "reaction to a step that has failed since, so a retry may discard that step.",
    default=False,
)
_NEW_STEPS = Shape("NewSteps", LEASE_TOKEN, KNOWN, STEPS, CONTINUES)


def _adding_of(body: Body) -> Adding:
    members = _NEW_STEPS.parse(body.value)
    steps: list[NewStep] = []
    children: list[tuple[int, object]] = []
    for place, step in enumerate(members[STEPS]):
        if step.has(TASK):
            steps.append(NewStep(step[NAME], task=len(children)))
            children.append((place, step[TASK]))
        else:
            steps.append(_new_step(step, place, body.written_in))
    tasks = _children(children, body) if children else ()
    token, cursor, continues = members[LEASE_TOKEN], cursor_of(members[KNOWN]), members[CONTINUES]
    media = str(body.written_in)
    return lambda task_id: AddSteps(task_id, token, tuple(steps), tasks, media, cursor, continues)


def _new_step(step: Members, place: int, written_in: Format) -> NewStep:
    name = step[NAME]
    if step.has(RESULT):
        return NewStep(name, bounded(encode(step[RESULT], written_in), f"steps[{place}].result"))
    if step.has(ERROR):
        bounded(step[ERROR].encode(), f"steps[{place}].error")
        exception = packed_exception(step, f"steps[{place}].exception")
        return NewStep(name, error=step[ERROR], exception=exception)
    until_ms = max(step[UNTIL], 0) if step.has(UNTIL) else None
    return NewStep(name, sleep_ms=step[SLEEP], until_ms=until_ms, cancel=step.has(CANCELS))


def _children(given: list[tuple[int, object]], body: Body) -> tuple[NewTask, ...]:
    headers, service = body.call.headers, body.call.service
    rules = max(service.rules, STEPS_FROM)  # Earlier versions refuse the whole request.
    return submissions.listed_tasks(
        given, headers, service.defaults, body.written_in, rules=rules, path="steps[{}].task"
    )


ADDING = BodyParser(_NEW_STEPS, _adding_of, many=STEPS.name)

"""Turn the steps that a worker sends into a command. Invalid ones never get into the log."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from quorate.base.values.events import EVENT_ERROR_MAX
from quorate.base.values.new_task import NewTask, forwarding_output
from quorate.base.values.step_values import (
    AFTER_EXCEPTION,
    AFTER_FAILURE,
    BATCH_STEPS_MAX,
    CANCEL,
    CLEANUP,
    DEPENDENCY_PREFIX,
    FIFTH_REPLAY,
    FIRST_REPLAY,
    NEWEST_REPLAY,
    RESUME,
    SIGNAL_PREFIX,
    SIXTH_REPLAY,
    THIRD_REPLAY,
    WARNING_CHARACTERS_MAX,
    WARNINGS_MAX,
)
from quorate.cluster.state_machine.workflows.commands import (
    AddSteps,
    NewAttempt,
    NewStep,
)
from quorate.gateway.resources import polls
from quorate.gateway.resources.attempts import COUNTS, EXCEPTION, LEASE_TOKEN, RETRY_AFTER
from quorate.gateway.resources.diagnostics import check_error
from quorate.gateway.responses.steps import CURSOR, check_step_name, cursor_of
from quorate.gateway.routing.calls import Body, BodyParser
from quorate.gateway.schema import problems
from quorate.gateway.server.uploads import owner
from quorate.gateway.submitting import submissions
from quorate.gateway.submitting.submissions import bounded
from quorate.protocol.validation import field_types
from quorate.protocol.validation.field_types import Check, Invalid
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.validation.task_options import (
    ATTEMPTS_MAX,
    CHILD_TASK,
    FORWARD_OUTPUT,
    NOT_OF_CHILD,
    OPTIONS,
    check_backoff,
    check_seconds,
)
from quorate.protocol.validation.tickets import UPLOAD, replacing
from quorate.protocol.wire.encoding import encode

AddStepsFactory = Callable[[str], AddSteps]  # Makes the command for a task's id.

_RESERVED_PREFIXES = (SIGNAL_PREFIX, DEPENDENCY_PREFIX)
_RESERVED = f"^({CANCEL}$|{re.escape(RESUME)}$|{'|'.join(_RESERVED_PREFIXES)})"


def _read_name(value: object) -> str:
    name = check_step_name.read(value)
    if name in (CANCEL, RESUME) or name.startswith(_RESERVED_PREFIXES):
        raise field_types.refused(f"{field_types.format_value(name)} is reserved for the cluster")
    return name


class _Child(NamedTuple):
    submission: object
    forwards_output: bool = False


def _child_of(value: object) -> _Child:
    """Refuse the options that a child cannot have. `submissions.py` checks the others."""
    if not isinstance(value, dict):
        raise field_types.refused(f"must be an object, not {field_types.format_value(value)}")
    submission = CHILD_TASK.without_nulls(value)
    if names := sorted(NOT_OF_CHILD.intersection(submission)):
        raise Invalid(*((f".{name}", "cannot be given for a child task") for name in names))
    forwards = submission.pop(FORWARD_OUTPUT.name, False)
    path = f".{FORWARD_OUTPUT.name}"
    return _Child(submission, field_types.check_part(path, FORWARD_OUTPUT.check, forwards))


def _read_true(value: object) -> bool:
    if value is not True:
        raise field_types.refused(f"must be true, not {field_types.format_value(value)}")
    return True


NAME = Field(
    "name",
    Check(_read_name, {**check_step_name.schema, "not": {"pattern": _RESERVED}}),
    "The full name, such as `reserve#1`. A step that has ended is left as it is.",
    is_required=True,
)
RESULT = Field("result", field_types.anything, "The result of a function; 1 MiB, or else `upload`.")
ERROR = Field("error", check_error, "The error of a function; it is shortened to 1 MiB.")
SLEEP = Field("sleep", check_seconds, "Seconds until the step completes.")
UNTIL = Field("until", field_types.instant, "The time at which the step completes.")
TASK = Field("task", Check(_child_of, CHILD_TASK.schema), "A child task, whose end ends the step.")
TASK_ID = Field(
    "task_id",
    field_types.uuid,
    "With `task`: the id that a new child gets. If that is taken, the child gets a random id.",
)
CANCELS = Field(
    "cancel", Check(_read_true, {"const": True}), "Cancels the step if it is open, and its child."
)
INPUTS = Field(
    "inputs",
    field_types.text(characters_max=64),
    "A digest of what the step is called with, by which a replay can tell it from others.",
)
COMPENSATES = Field(
    "compensates",
    field_types.one_of({kind: kind for kind in (AFTER_FAILURE, AFTER_EXCEPTION, CLEANUP)}),
    "Marks a compensation, which a request to cancel leaves alone. It reacts to a saved `failure`, "
    "or to another `exception`, which a replay may not see. A `cleanup` is left alone too, but "
    "undoes nothing; it needs `replay` 3.",
)
_check_attempt = field_types.integer(1, ATTEMPTS_MAX)
NUMBER = Field("number", _check_attempt, "The step's `failed_attempts` plus one.", default=1)
MAX_ATTEMPTS = Field("max_attempts", _check_attempt, "Instead of the task's.")
BACKOFF = Field("backoff", check_backoff, "Instead of the task's.")
_AFTER = Field(RETRY_AFTER.name, RETRY_AFTER.check, "With `error`: seconds, instead of `backoff`.")
_COUNTS = Field(COUNTS.name, COUNTS.check, "With `error`: whether it counts.", default=True)
LIMITS = Field(
    "limits",
    OPTIONS["limits"].check,
    "Rate limits, as for a task. Start the function only if the step then has `starts_in`.",
    default={},
)
_ATTEMPT_FIELDS = (NUMBER, MAX_ATTEMPTS, BACKOFF, _AFTER, _COUNTS, LIMITS)
ATTEMPT = Field(
    "attempt",
    Shape("Attempt", *_ATTEMPT_FIELDS, what="an attempt").nested(),
    "An attempt of a function that begins now, or with `error` one that has failed. The step stays "
    "open.",
)
UNCERTAIN = Field(
    "uncertain",
    field_types.boolean,
    "With `error`: the function keeps its key even if a node of Quorate 0.9 retries the task. It "
    "needs `replay` 3.",
    default=False,
)
MAY_PAUSE = Field(
    "may_pause",
    field_types.boolean,
    "From `replay` 6, a function or a child pauses after its last attempt, unless it or its "
    "workflow states `max_attempts`. `false`: it fails all the same.",
    default=True,
)
MISTAKE = Field(
    "mistake",
    field_types.boolean,
    "With `attempt` and `error`: the worker has found a bug, such as a result that cannot be "
    "saved. A function that may pause does so at once.",
    default=False,
)
_OUTCOMES = tuple(field.name for field in (RESULT, ERROR, SLEEP, UNTIL, TASK, CANCELS))
_STEP = Shape(
    "NewStep",
    *(NAME, RESULT, ERROR, SLEEP, UNTIL, TASK, CANCELS, ATTEMPT, INPUTS, COMPENSATES, UNCERTAIN),
    Field(
        EXCEPTION.name,
        EXCEPTION.check,
        "With `error`; it is shortened to 32 KiB. An attempt keeps it only if its step pauses.",
    ),
    TASK_ID,
    MAY_PAUSE,
    MISTAKE,
    UPLOAD,
    what="a step",
    rule={
        "oneOf": [
            *({"required": [name]} for name in _OUTCOMES),
            {"required": [ATTEMPT.name], "not": {"required": [ERROR.name]}},
        ],
        "dependentRequired": {
            EXCEPTION.name: [ERROR.name],
            TASK_ID.name: [TASK.name],
            UPLOAD.name: [RESULT.name],
        },
        **replacing(RESULT.name),
    },
)


def _read_step(value: object) -> FieldValues:
    step = _STEP.read(value)
    step.end()
    values = step.values
    begins_attempt = ATTEMPT.name in values and ERROR.name not in values
    if len(values.keys() & _OUTCOMES) != (0 if begins_attempt else 1):
        names = ", ".join(_OUTCOMES)
        raise field_types.refused(f"must have exactly one of {names}, or only {ATTEMPT.name}")
    for name, needed in ((EXCEPTION.name, ERROR.name), (TASK_ID.name, TASK.name)):
        if name in values and needed not in values:
            raise Invalid((f".{name}", f"can only be given together with {needed}"))
    has_null_result = RESULT.name in values and values[RESULT.name] is None
    if UPLOAD.name in values and not has_null_result:
        raise Invalid((f".{RESULT.name}", f"must be null if {UPLOAD.name} is given"))
    return step


STEPS = Field(
    "steps",
    field_types.list_of(Check(_read_step, _STEP.schema), items_max=BATCH_STEPS_MAX),
    "The steps; either all are added or none.",
    is_required=True,
)
KNOWN_CURSOR = Field(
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
REPLAY = Field(
    "replay",
    field_types.integer(FIRST_REPLAY, NEWEST_REPLAY),
    "The version by which this run replays. The task keeps that of its first step or suspension, "
    "and then goes only to workers that have it.",
    default=FIRST_REPLAY,
)
WARNINGS = Field(
    "warnings",
    field_types.list_of(
        field_types.text(characters_max=WARNING_CHARACTERS_MAX), items_max=WARNINGS_MAX
    ),
    f"Texts to show with the task. It keeps the first {WARNINGS_MAX} different ones.",
    default=[],
)
UNTIMED = Field(
    "untimed",
    check_seconds,
    "Seconds before the task's `timeout` counts anew, such as for a function with one of its own.",
)
MORE = Field(
    "more",
    field_types.boolean,
    "`true` if further children follow. Those that would stop a retry are then left out: send "
    "them again after the others.",
    default=False,
)
ACCEPTED = Field(
    "accepted",
    field_types.object_of(
        NAME.check, field_types.text(characters_max=48), entries_max=BATCH_STEPS_MAX
    ),
    "The new digests of the steps whose `inputs` end with `?`, because a resume has accepted "
    "other inputs for them. It needs `replay` 5.",
)
_NEW_STEPS = Shape(
    "NewSteps",
    *(LEASE_TOKEN, KNOWN_CURSOR, STEPS, CONTINUES, REPLAY, WARNINGS, UNTIMED, MORE, ACCEPTED),
    rule={
        "dependentSchemas": {
            ACCEPTED.name: {
                "required": [REPLAY.name],
                "properties": {REPLAY.name: {"minimum": FIFTH_REPLAY}},
            }
        }
    },
)


def _adding_of(body: Body) -> AddStepsFactory:
    fields = problems.parse(_NEW_STEPS, body.value)
    if fields.has(ACCEPTED) and fields[REPLAY] < FIFTH_REPLAY:
        raise problems.invalid([problems.FieldError(ACCEPTED.name, f"needs replay {FIFTH_REPLAY}")])
    steps: list[NewStep] = []
    children: list[tuple[int, _Child]] = []
    proposed_ids: list[str] = []  # One for each child; "" if the worker proposes none.
    for place, step in enumerate(fields[STEPS]):
        if step[COMPENSATES] == CLEANUP and fields[REPLAY] < THIRD_REPLAY:
            message = f"{CLEANUP!r} needs replay {THIRD_REPLAY}, not {fields[REPLAY]}"
            raise problems.invalid([problems.FieldError(f"steps[{place}].compensates", message)])
        if step[UNCERTAIN] and (fields[REPLAY] < THIRD_REPLAY or not step.has(ERROR)):
            message = f"needs {ERROR.name}, and replay {THIRD_REPLAY}"
            raise problems.invalid([problems.FieldError(f"steps[{place}].uncertain", message)])
        new_step = partial(NewStep, step[NAME], inputs=step[INPUTS], compensates=step[COMPENSATES])
        if not step[MAY_PAUSE] and fields[REPLAY] >= SIXTH_REPLAY:  # Earlier steps never pause.
            new_step = partial(new_step, may_pause=False)
        if step[MISTAKE] and fields[REPLAY] >= SIXTH_REPLAY:
            new_step = partial(new_step, is_mistake=True)
        if step.has(TASK):
            steps.append(new_step(task=len(children)))
            children.append((place, step[TASK]))
            proposed_ids.append(step.get(TASK_ID, ""))
        else:
            steps.append(new_step(**_outcome(step, place, body), is_uncertain=step[UNCERTAIN]))
    return partial(
        AddSteps,
        lease_token=fields[LEASE_TOKEN],
        steps=tuple(steps),
        tasks=_child_tasks(children, body) if children else (),
        content_type=str(body.format),
        cursor=cursor_of(fields[KNOWN_CURSOR]),
        continues=fields[CONTINUES],
        replay=fields[REPLAY],
        warnings=tuple(fields[WARNINGS]),
        untimed_ms=fields.get(UNTIMED, 0),
        has_more=fields[MORE],
        proposed_ids=tuple(proposed_ids) if any(proposed_ids) else (),
        accepted=tuple(fields[ACCEPTED].items()) if fields.has(ACCEPTED) else (),
    )


def _outcome(step: FieldValues, place: int, body: Body) -> dict[str, Any]:
    """The fields of `NewStep` that say what has become of a function or a sleep."""
    if step.has(UPLOAD):
        return {"result": step[UPLOAD], "uploaded_by": owner()}
    if step.has(RESULT):
        return {"result": bounded(encode(step[RESULT], body.format), f"steps[{place}].result")}
    attempt = _attempt(step[ATTEMPT], body) if step.has(ATTEMPT) else None
    if step.has(ERROR):
        if attempt is not None and step[EXCEPTION] is None:
            # Only the part that the step keeps may count against limits.
            return {"error": step[ERROR][:EVENT_ERROR_MAX], "attempt": attempt}
        return {"error": step[ERROR], "exception": step[EXCEPTION], "attempt": attempt}
    if step.has(UNTIL):
        return {"until_ms": max(step[UNTIL], 0)}
    return {"sleep_ms": step[SLEEP], "cancel": step.has(CANCELS), "attempt": attempt}


def _attempt(fields: FieldValues, body: Body) -> NewAttempt:
    default = body.call.service.defaults.backoff
    backoff = default._replace(**fields[BACKOFF]) if fields.has(BACKOFF) else None
    return NewAttempt(
        fields[NUMBER],
        max_attempts=fields.get(MAX_ATTEMPTS, 0),
        backoff=backoff,
        retry_after_ms=fields[_AFTER],
        counts=fields[_COUNTS],
        limits=fields[LIMITS] or (),
    )


def _child_tasks(children: list[tuple[int, _Child]], body: Body) -> tuple[NewTask, ...]:
    headers, service = body.call.headers, body.call.service
    items = [(place, child.submission) for place, child in children]
    tasks = submissions.listed_tasks(
        items, headers, service.defaults, body.format, path="steps[{}].task"
    )
    return tuple(
        forwarding_output(new) if child.forwards_output else new
        for new, (_, child) in zip(tasks, children, strict=True)
    )


ADDING = BodyParser(_NEW_STEPS, _adding_of, batch_field=STEPS.name)

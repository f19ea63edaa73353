"""`/tasks/{id}/complete` and the like: what a worker reports about the attempt that it runs."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import replace
from functools import partial
from itertools import accumulate

from prometheus_client.core import CounterMetricFamily, HistogramMetricFamily, Metric

from quorate.base.values.constants import PAYLOAD_BYTES_MAX, SLOTS_MAX
from quorate.base.values.payloads import digest_of
from quorate.base.values.rule_versions import PAUSED_STEPS_FROM
from quorate.base.values.step_values import STEPS_MAX
from quorate.cluster.results import Committed
from quorate.cluster.state_machine.records.durations import BOUNDS_MS
from quorate.cluster.state_machine.tasks.commands import (
    Accepted,
    Complete,
    CompleteBatch,
    Fail,
    Release,
    Report,
)
from quorate.cluster.state_machine.tasks.queries import ListDurations
from quorate.gateway.access.roles import WORK
from quorate.gateway.delivery.awaited_results import are_awaited
from quorate.gateway.resources import diagnostics, polls
from quorate.gateway.resources.tasks import TASK_ID
from quorate.gateway.responses.steps import CURSOR, check_step_name, cursor_of
from quorate.gateway.routing.calls import Body, BodyParser, Call
from quorate.gateway.routing.resource import CALL, OWN_QUEUES, Resource, fields_of
from quorate.gateway.schema import problems
from quorate.gateway.schema.outcomes import write_headers
from quorate.gateway.schema.responses import Reply, leave_out, stored
from quorate.gateway.server.service import Service
from quorate.gateway.server.uploads import owner
from quorate.gateway.submitting.submissions import bounded, check_null
from quorate.protocol import types
from quorate.protocol.validation import field_types
from quorate.protocol.validation.fields import Field, FieldValues, Shape
from quorate.protocol.validation.signal_fields import check_signal_name
from quorate.protocol.validation.task_options import check_name, check_seconds
from quorate.protocol.validation.tickets import UPLOAD, replacing
from quorate.protocol.wire.encoding import canonical, encode, pack, plain
from quorate.protocol.wire.retry_safety import RetrySafety

resource = Resource("/tasks", key=TASK_ID)

LEASE_PROBLEMS = ("task_unknown", "lease_lost")

check_token = field_types.integer(1, (1 << 63) - 1)

LEASE_TOKEN = Field(
    "lease_token", check_token, "Token of the lease under which the task ran.", is_required=True
)
RESULT = Field("result", field_types.anything, "The result; null if omitted; 64 MiB at most.")
ERROR = Field(
    "error",
    diagnostics.check_error,
    "Error message. Any other value is converted to text, and it is shortened to 1 MiB.",
)
RETRY = Field("retry", field_types.boolean, "Whether the task may be tried again.", default=True)
PROGRESS = Field(
    "progress",
    field_types.anything,
    "Any value; 1 MiB at most. An object with `checkpoint`, and at most `progress` beside it, is a "
    "checkpoint. One with another value shows that the task is no poison task.",
    is_required=True,
)
SIGNALS_READ = Field(
    "read",
    field_types.object_of(
        check_signal_name, field_types.integer(0, STEPS_MAX), entries_max=STEPS_MAX
    ),
    "How many signals of each name the handler has read. A restart keeps the others. After a "
    "completion, a next task gets those of them that are messages.",
    default={},
)
_UNSET_PATTERN = "[!-~]+"


def _read_unset(value: object) -> bytes:
    if (
        type(value) is str
        and len(value) <= PAYLOAD_BYTES_MAX
        and re.fullmatch(_UNSET_PATTERN, value)
    ):
        return value.encode()
    raise field_types.refused("must be printable ASCII without spaces, and 1 MiB at most")


UNSET = Field(
    "unset",
    field_types.Check(
        _read_unset,
        {"type": "string", "pattern": f"^{_UNSET_PATTERN}$", "maxLength": PAYLOAD_BYTES_MAX},
    ),
    "Only for Python's worker: which fields of the result's pydantic models are unset. Readers get "
    "it as `result_unset`.",
)
COMPLETION = Shape(
    "Completion", LEASE_TOKEN, RESULT, UPLOAD, SIGNALS_READ, UNSET, rule=replacing(RESULT.name)
)
STARTED = Field(
    "started",
    field_types.boolean,
    "`false` if the handler never started because the task is incompatible with this worker's "
    "code. This does not count as an attempt. The task is retried for up to ten minutes, on "
    "another worker if one has a free slot.",
    default=True,
)
EXCEPTION = Field(
    "exception",
    diagnostics.check_exception,
    "The exception that ended the attempt. It is shown with the task, shortened to 32 KiB. Any "
    "shape is accepted: a text or a list is the traceback, and unknown fields become attributes.",
)
RETRY_AFTER = Field(
    "retry_after", check_seconds, "Seconds until the next run, instead of the task's `backoff`."
)
COUNTS = Field(
    "counts",
    field_types.boolean,
    "`false` snoozes the task: the run uses no attempt and is no failure, and `error` only says "
    "why. The task's `ttl` still applies.",
    default=True,
)
PAUSE = Field(
    "pause",
    check_name,
    "One of the task's `limits`. No task starts under it until the delay before the next run is "
    "over. A per-tenant limit is paused only for the task's tenant.",
)
CANCELLED = Field(
    "cancelled",
    field_types.boolean,
    "`true` if the handler has stopped because of a request to cancel. A task with steps then ends "
    "as cancelled; any other failure of it is retried even after such a request.",
    default=False,
)
STEP = Field(
    "step",
    check_step_name,
    "A function of which this run has added a failed attempt. The other fields then apply to that "
    "step, and the task runs again as soon as any of its steps changes.",
)
STEP_CURSOR = Field(
    "cursor",
    field_types.or_null(polls.check_cursor(CURSOR)),
    "With `step`: the cursor up to which the handler has nothing else to do. Without it, the task "
    "runs again at once.",
)
CRASHED = Field(
    "crashed",
    field_types.boolean,
    "`true` if the handler was cut off: its process has died, or it was stopped at its timeout. "
    "That counts against the functions that had begun, if there are any.",
    default=False,
)
OF_BATCH = Field(
    "batch",
    field_types.boolean,
    "`true` if the task's batch has failed as a whole. Unless the task was alone in it, it uses no "
    "attempt, and is retried in a batch of half the size. If `retry` is false or `max_attempts` is "
    "1, it fails instead.",
    default=False,
)
MISTAKE = Field(
    "mistake",
    field_types.boolean,
    "With `retry: false`, for a lease with `pauses`: the worker has found a bug, and the handler "
    "has not given up. The child then pauses instead of failing.",
    default=False,
)


def _both_false(first: Field[bool], second: Field[bool]) -> field_types.Schema:
    """The schema of a body in which both fields are false."""
    names = [first.name, second.name]
    return {"required": names, "properties": {name: {"const": False} for name in names}}


FAILURE = Shape(
    "Failure",
    *(LEASE_TOKEN, ERROR, RETRY, STARTED, EXCEPTION, RETRY_AFTER, COUNTS, PAUSE, CANCELLED),
    *(STEP, STEP_CURSOR, CRASHED, OF_BATCH, MISTAKE),
    rule={"not": {"anyOf": [_both_false(COUNTS, RETRY), _both_false(COUNTS, STARTED)]}},
)
HAS_STARTED = Field(
    STARTED.name,
    field_types.boolean,
    "For a lease with `at_most_once`: `false` if the handler has not started. Otherwise that task "
    "fails once its start is stored.",
    default=True,
)
RELEASE = Shape("HandBack", LEASE_TOKEN, HAS_STARTED)
REPORT = Shape("Report", LEASE_TOKEN, PROGRESS)


def _read_results(value: object) -> CompleteBatch:
    """Validate a batch of task completions, and encode each result as msgpack."""
    if type(value) is not list or not 1 <= len(value) <= SLOTS_MAX:
        actual = f"{len(value)} items" if type(value) is list else field_types.format_value(value)
        raise field_types.refused(f"must be a list of 1 to {SLOTS_MAX} items, not {actual}")
    read_id, read_token = field_types.uuid.read, check_token.read
    items: list[tuple[str, int, bytes]] = []
    unset: list[tuple[int, bytes]] = []
    for item in value:
        if type(item) is not list or len(item) not in (3, 4):
            actual = field_types.format_value(item)
            message = f"must be a list of task id, lease token and result, not {actual}"
            raise field_types.Invalid((f"[{len(items)}]", message))
        try:
            if len(item) == 4:
                unset.append((len(items), UNSET.check.read(item[3])))
            items.append((read_id(item[0]), read_token(item[1]), pack(item[2])))
        except field_types.Invalid as error:
            raise field_types.Invalid((f"[{len(items)}]", error.errors[0][1])) from None
    size = sum([len(result) for _, _, result in items] + [len(text) for _, text in unset])
    if size > PAYLOAD_BYTES_MAX:
        raise field_types.refused(f"have {size:,} bytes, the limit is {PAYLOAD_BYTES_MAX:,}")
    return CompleteBatch(tuple(items), unset=tuple(unset) or None)


RESULTS = Field(
    "results",
    field_types.Check(_read_results, {"type": "array"}),
    "One `[task id, lease token, result]` list for each task, perhaps with `unset` last.",
    is_required=True,
)
COMPLETIONS = Shape("Completions", RESULTS)


# A lease token, an encoded result or progress report, and its content type.
_Value = tuple[int, bytes, str]


# Makes the command for a task's id.
_Failure = Callable[[str], Fail]


# A result, whether it is the ticket of an upload, how many signals of each name were read, and the
# text about its unset fields.
_Completion = tuple[_Value, bool, tuple[tuple[str, int], ...] | None, bytes | None]


def _result_of(body: Body) -> _Completion:
    fields = problems.parse(COMPLETION, body.value)
    read = tuple(fields.values.get(SIGNALS_READ.name, {}).items()) or None
    unset = fields.get(UNSET, None)
    if fields.has(UPLOAD):
        check_null(RESULT.name, fields.get(RESULT, None))
        return (fields[LEASE_TOKEN], fields[UPLOAD], str(body.format)), True, read, unset
    payload = bounded(encode(fields.get(RESULT, None), body.format), "result")
    return (fields[LEASE_TOKEN], payload, str(body.format)), False, read, unset


def _progress_of(body: Body) -> tuple[_Value, bytes | None]:
    """The progress, and the digest of its checkpoint if it has one."""
    fields = problems.parse(REPORT, body.value)
    payload = bounded(encode(fields[PROGRESS], body.format), "progress")
    value, digest = plain(fields[PROGRESS]), None
    if isinstance(value, dict) and value.keys() <= {"progress", "checkpoint"}:
        checkpoint = value.get("checkpoint")
        digest = None if checkpoint is None else digest_of(canonical(checkpoint).encode())
    return (fields[LEASE_TOKEN], payload, str(body.format)), digest


def _failure_of(body: Body) -> _Failure:
    fields = problems.parse(FAILURE, body.value)
    for field in (RETRY, STARTED):
        if not fields[COUNTS] and not fields[field]:
            fields.refuse(COUNTS.name, f"cannot be false if {field.name} is false")
    problems.raise_errors(fields)
    return partial(
        Fail,
        lease_token=fields[LEASE_TOKEN],
        error=fields.get(ERROR, diagnostics.NO_MESSAGE),
        retry=fields[RETRY],
        started=fields[STARTED],
        exception=fields[EXCEPTION] if fields[COUNTS] else None,
        retry_after_ms=fields.get(RETRY_AFTER, None),
        counts=fields[COUNTS],
        pause=fields.get(PAUSE, None),
        is_cancelled=fields[CANCELLED],
        step=fields.get(STEP, None),
        cursor=cursor_of(fields[STEP_CURSOR]) if fields.has(STEP) else None,
        has_crashed=fields[CRASHED],
        is_of_batch=fields[OF_BATCH],
        is_mistake=fields[MISTAKE] and not fields[RETRY],
    )


def _batch_of(body: Body) -> CompleteBatch:
    command = problems.parse(COMPLETIONS, body.value)[RESULTS]
    return replace(command, content_type=body.format.value)


@resource.route(
    "POST",
    "/{id}/complete",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=BodyParser(COMPLETION, _result_of, payload_field=RESULT.name, takes_large=True),
    problems=[*LEASE_PROBLEMS, "upload_unknown", "cluster_full"],
)
async def complete(call: Call, task_id: str, completion: _Completion) -> Reply[types.Settled]:
    """Complete a task with its result."""
    result, is_uploaded, read, unset = completion
    uploaded_by = owner() if is_uploaded else None
    command = Complete(task_id, *result, uploaded_by=uploaded_by, read=read, unset=unset)
    committed = await call.service.propose(command, may_linger=_may_linger(call, [task_id]))
    reply = settled_reply(committed)
    if committed.reply.is_duplicate:  # The first result stays, so tell the worker what that is.
        view = await call.service.task_after(committed.index, task_id)
        reply.value["result"] = view and stored(view.result, view.result_content_type)
        if view and view.result_bytes:
            leave_out(reply.value, "result", view.result_bytes)
    return reply


@resource.route(
    CALL,
    "",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.NEVER,
    is_audited=False,
    body=BodyParser(COMPLETIONS, _batch_of),
)
async def complete_batch(call: Call, command: CompleteBatch) -> Reply[types.Completions]:
    """Store the results of several tasks."""
    task_ids = (task_id for task_id, _, _ in command.results)
    committed = await call.service.propose(command, may_linger=_may_linger(call, task_ids))
    return Reply({"refused": list(committed.reply.refused)}, headers=write_headers(committed))


@resource.route(
    "POST",
    "/{id}/fail",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=BodyParser(FAILURE, _failure_of, decode_refused=diagnostics.decode_leniently),
    problems=[*LEASE_PROBLEMS, "limit_unused", "limit_unknown"],
)
async def fail(call: Call, task_id: str, failure: _Failure) -> Reply[types.Settled]:
    """Report that an attempt failed, or that the task should run again later."""
    command = failure(task_id)
    if command.is_mistake:
        await call.service.check_rules(PAUSED_STEPS_FROM, MISTAKE.name)
    return settled_reply(await call.service.propose(command))


@resource.route(
    "POST",
    "/{id}/release",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=fields_of(RELEASE),
    problems=LEASE_PROBLEMS,
)
async def release(call: Call, task_id: str, body: FieldValues) -> Reply[types.Settled]:
    """Return an unfinished task to its queue; the attempt does not count."""
    command = Release(task_id, body[LEASE_TOKEN], started=body[HAS_STARTED])
    return settled_reply(await call.service.propose(command))


@resource.route(
    "POST",
    "/{id}/progress",
    roles=WORK,
    scope=OWN_QUEUES,
    retry=RetrySafety.ALWAYS,
    is_audited=False,
    body=BodyParser(REPORT, _progress_of, payload_field=PROGRESS.name),
    problems=[*LEASE_PROBLEMS, "cluster_full"],
)
async def progress(
    call: Call, task_id: str, report: tuple[_Value, bytes | None]
) -> Reply[types.Settled]:
    """Report the progress of a running task."""
    value, digest = report
    command = Report(task_id, *value, checkpoint_digest=digest)
    return settled_reply(await call.service.propose(command))


def _may_linger(call: Call, task_ids: Iterable[str]) -> bool:
    return not are_awaited(call.service.replica, call.service.notifier, task_ids)


def settled_reply(committed: Committed[Accepted]) -> Reply[types.Settled]:
    """The response to a worker's report."""
    accepted = committed.reply
    response: types.Settled = {
        "success": True,
        "task_id": accepted.task_id,
        "status": accepted.status.value,
    }
    if accepted.is_duplicate:
        response["duplicate"] = True
    return Reply(response, 200, write_headers(committed))


@resource.metrics
def _metrics(service: Service) -> list[Metric]:
    wait_times = HistogramMetricFamily(
        "quorate_task_wait_duration_seconds",
        "Time from when a task was ready to run until a worker got it.",
        labels=["type"],
    )
    run_times = HistogramMetricFamily(
        "quorate_task_run_duration_seconds",
        "Duration of attempts that completed or failed, until their outcome is logged.",
        labels=["type"],
    )
    attempts = CounterMetricFamily(
        "quorate_task_attempts", "Attempts that completed or failed.", labels=["type", "outcome"]
    )
    for row in service.replica.machine.answer(ListDurations()):
        total_wait_ms, wait_counts = row.waited
        total_run_ms, run_counts = row.ran
        wait_times.add_metric([row.type], _task_buckets(wait_counts), total_wait_ms / 1000)
        run_times.add_metric([row.type], _task_buckets(run_counts), total_run_ms / 1000)
        attempts.add_metric([row.type, "completed"], sum(run_counts) - row.failed_ever)
        attempts.add_metric([row.type, "failed"], row.failed_ever)
    return [wait_times, run_times, attempts]


def _task_buckets(counts: Iterable[int]) -> list[tuple[str, float]]:
    bounds = [*(str(bound / 1000) for bound in BOUNDS_MS), "+Inf"]
    return list(zip(bounds, accumulate(counts), strict=True))

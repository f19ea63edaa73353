"""The texts that the role `monitor` may see and search for. All others are content.

A text belongs here only if a node writes it, or if it names a part of the application, such as a
queue. Digests of content do not, because they confirm guesses. `docs/reference/tokens.md` promises
this list to users. The operator can add keys of `meta` and the names of steps.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from quorate.base.values.step_values import DEPENDENCY_PREFIX
from quorate.gateway.access.shared_settings import SharedSettings
from quorate.protocol import types

HIDDEN = "(hidden)"  # Stands in place of content.

# The fields of responses that are not redacted.
FIELDS: Mapping[type, tuple[str, ...]] = {
    types.Access: ("name", "queues", "warning", "cluster_name", "monitor_meta"),
    types.AttemptException: ("type", "code_version"),
    types.Cluster: (
        "node_id", "leader", "state_hash", "version", "certificates", *SharedSettings._fields,
    ),
    types.DeadLetterPage: ("next",),
    types.DescribedException: ("type",),
    types.ErrorGroup: ("queues",),
    types.ErrorVariant: ("queues",),
    types.Event: ("position", "kind", "queue", "status", "node", "schedule", "by"),
    types.Grant: ("queues",),
    types.Health: ("gateway", "leader"),
    types.HistoryMark: ("kind", "node"),
    types.JoiningMember: ("id",),
    types.Limit: ("name", "paused_tenants", "owners"),
    types.LimitPage: ("next",),
    types.Member: ("id", "raft", "http", "waits_for"),
    types.NamedCount: ("name",),  # A type or a tenant.
    types.Node: ("id", "url", "error"),
    types.Notify: ("type", "queue"),
    types.Operation: ("queue", "type", "by"),
    types.Queue: ("name", "owners"),
    types.QueueFigures: ("queue",),
    types.QueueHistory: ("waiting",),
    types.QueuePage: ("next",),
    types.QueueSettings: ("tenant_weights",),
    types.QueueThroughput: ("queue",),
    types.RefusedType: ("type", "by"),
    types.RunningTask: ("type",),
    types.Schedule: ("name", "cron", "timezone", "owners", "queue"),
    types.SchedulePage: ("next",),
    types.SignedToken: ("issuer", "claims"),
    types.Step: ("code_version", "limits"),
    types.StepPage: ("next", "after", "type"),
    types.Stop: ("by",),
    types.SymptomGroup: ("queue", "type", "schedule"),
    types.Task: (
        "type", "queue", "tenant", "requires", "limits", "schedule", "submitted_by",
        "code_version", "traceparent", "waiting_for", "step_counts", "child_counts",
        "origin_tenant", "omitted",
    ),
    types.TaskEvent: ("position", "kind", "by"),
    types.TaskPage: ("next",),
    types.TaskPath: ("received_by", "appended_by"),
    types.TenantFigures: ("tenant", "queues"),
    types.Trouble: ("message", "commands", "traceback"),
    types.TypeFigures: ("type", "queues"),
    types.UnknownLimit: ("name", "queue", "type"),
    types.VersionChange: ("code_version", "previous_version"),
    types.VersionFigures: ("code_version",),
    types.WaitGroup: ("type", "queues"),
    types.WaitReason: ("reason", "detail"),
    types.WaitingTenant: ("tenant",),
    types.WorkFilter: ("queue", "type", "schedule", "needs_limit"),
    types.WorkProblem: ("summary", "subject", "advice", "queues"),
    types.Worker: ("name", "queues", "types", "tags", "code_version", "node", "held_back"),
    types.WorkerPage: ("next",),
}  # fmt: skip

# Further fields for a monitor that has the role `read` in some queues. They belong to no queue.
FOR_READERS: Mapping[type, tuple[str, ...]] = {
    types.Cluster: ("cluster_id", "old_nodes"),
    types.Member: ("other_cluster",),
}
# Such a monitor gets these records unredacted, if it may read their `queue` or all their `queues`.
QUEUE_RECORDS = frozenset({
    types.Task, types.Schedule, types.ErrorGroup, types.WaitGroup, types.WorkProblem,
})  # fmt: skip

# The query parameters that a monitor may use.
PARAMETERS = frozenset({
    "children", "code_version", "consistency", "created_after", "created_before", "cursor",
    "finished_after", "finished_before", "from", "kind", "last_event_id", "limit", "min_index",
    "needs_limit", "origin", "parent", "paused", "queue", "range", "schedule", "sort", "status",
    "task", "tenant", "type", "wait", "worker", "workflows",
})  # fmt: skip

# The labels of metrics that a monitor may see.
LABELS = frozenset({
    "code", "code_version", "evictable", "kind", "le", "level", "limit", "member", "method",
    "node_id", "operation", "option", "outcome", "queue", "route", "status", "token", "type",
    "version",
})  # fmt: skip

# For these values of `waiting_for`, a task's `waiting_detail` has only names and numbers.
_PLAIN_WAITS = frozenset({
    "batch", "earlier_run", "free_worker", "limit", "notifications", "other_worker", "paused",
    "queue", "rate", "slot", "space", "tenant", "worker",
})  # fmt: skip
_OTHER_WAITS = {
    "": "the task waits for steps or signals",
    "key": "another task has its key",
    "snooze": "its handler asked to run again later",
}


def _task_stand_ins(task: types.Task) -> dict[str, object]:
    reason = (task["waiting_for"] or "").partition(":")[0]
    detail = task["waiting_detail"]
    if detail is not None and reason not in _PLAIN_WAITS:
        detail = _OTHER_WAITS.get(reason, HIDDEN)
    return {"waiting_detail": detail, "content_hidden": True}


def _step_stand_ins(step: types.Step) -> dict[str, object]:
    """Number the step instead of naming it, because workflows often put content into names."""
    if step["name"] == f"{DEPENDENCY_PREFIX}{step['task_id']}":
        return {"name": step["name"]}
    prefix = "child#" if step["kind"] == "task" else f"{step['kind']} "
    return {"name": f"{prefix}{step['added']}"}


def _schedule_stand_ins(schedule: types.Schedule) -> dict[str, object]:
    names = {name: value for name, value in schedule["task"].items() if name in FIELDS[types.Task]}
    return {"task": {**names, "data": HIDDEN}}


def _problem_stand_ins(problem: types.WorkProblem) -> dict[str, object]:
    """Drop the parameters that search for content. With `HIDDEN`, a filter would be refused."""
    filters = [
        {name: value for name, value in query.items() if name in PARAMETERS}
        for query in problem["filters"]
    ]
    return {"filters": filters}


def _exception_stand_ins(_exception: object) -> dict[str, object]:
    return {"attributes": {}}


# Each returns the fields of a record for which there is a more useful stand-in than `HIDDEN`.
STAND_INS: Mapping[type, Callable[[Any], dict[str, object]]] = {
    types.Task: _task_stand_ins,
    types.Step: _step_stand_ins,
    types.Schedule: _schedule_stand_ins,
    types.WorkProblem: _problem_stand_ins,
    types.AttemptException: _exception_stand_ins,
    types.DescribedException: _exception_stand_ins,
}


def _add_to_task(copy: Any, task: types.Task, shared: SharedSettings) -> None:
    copy["meta"] = {
        name: task["meta"][name] for name in shared.monitor_meta if name in task["meta"]
    }
    if task["status"] == "blocked" and shared.shows_steps(task["type"]):
        copy["blocked_on"] = task["blocked_on"]
        if task["waiting_for"] is None:  # Then the text only names steps.
            copy["waiting_detail"] = task["waiting_detail"]


def _add_to_steps(copy: Any, page: types.StepPage, shared: SharedSettings) -> None:
    if "type" in page and shared.shows_steps(page["type"]):
        for redacted, step in zip(copy["steps"], page["steps"], strict=True):
            redacted["name"] = step["name"]


def _add_to_waits(copy: Any, group: types.WaitGroup, shared: SharedSettings) -> None:
    if shared.shows_steps(group["type"]):
        copy["step"] = group["step"]


def _add_to_problem(copy: Any, problem: types.WorkProblem, shared: SharedSettings) -> None:
    if problem["signal"] and shared.shows_steps(problem["types"][0]["name"]):
        copy.update(signal=problem["signal"], awaited_signal=problem["awaited_signal"])


# Each puts what the operator has listed back into the redacted copy of a record.
ADDITIONS: Mapping[type, Callable[[Any, Any, SharedSettings], None]] = {
    types.Task: _add_to_task,
    types.StepPage: _add_to_steps,
    types.WaitGroup: _add_to_waits,
    types.WorkProblem: _add_to_problem,
}

"""The types of responses that list problems, and the reasons why tasks wait."""

from typing import Annotated, Literal, NotRequired, TypedDict

from quorate.protocol.types.searches import NamedCount
from quorate.protocol.types.values import Count, Id, Seconds, TaskStatus, Time

WorkProblemKind = Literal[
    "crashing_tasks", "no_worker", "failing_tasks", "refused_starts", "blocked_slots",
    "lost_worker", "backlog", "full_queue", "held_key", "small_limit", "unknown_limit",
    "failed_children", "dead_letters", "dead_letter_space", "expired_tasks", "skipped_occurrences",
    "missed_occurrences", "stalled", "long_runs", "slow_runs", "failing_worker",
    "repeating_tasks", "unread_signals", "full_cluster", "unapplied",
]  # fmt: skip
WorkProblemLevel = Literal["error", "warning", "notice"]


class WorkFilter(TypedDict):
    """Filters for `GET /tasks`, and for the actions on many tasks."""

    status: NotRequired[TaskStatus]
    queue: NotRequired[str]
    type: NotRequired[str]
    schedule: NotRequired[str]
    needs_limit: NotRequired[str]
    paused: NotRequired[Literal[True]]
    worker: NotRequired[Id]
    error_group: NotRequired[str]
    error_variant: NotRequired[str]
    finished_after: NotRequired[Time]


class WorkProblem(TypedDict):
    kind: WorkProblemKind
    level: Annotated[WorkProblemLevel, "What is only a `notice` may be intended."]
    summary: Annotated[str, "What is wrong, in words. It has numbers, but no names."]
    subject: Annotated[str, "The types, queues, schedule, limit or worker, in words."]
    advice: str
    count: Annotated[Count, "Of tasks, or else of what the summary names."]
    since: Time | None
    task_id: Annotated[Id | None, "An example."]
    queues: list[str]
    type_count: Count
    types: Annotated[list[NamedCount], "The five with the most tasks."]
    tenant_count: Count
    tenants: Annotated[list[NamedCount], "The five with the most tasks."]
    filters: Annotated[list[WorkFilter], "Together they find its tasks, and perhaps others."]
    # The fields above apply to every kind. Those below are None or 0 for the kinds that they do not
    # name. They are never left out, because programs may read any field without checking `kind`.
    error: Annotated[str | None, "For `failing_tasks` and `held_key`: an example."]
    retrying: Annotated[Count, "For `failing_tasks`: how many tasks wait for another attempt."]
    paused: Annotated[Count, "For `failing_tasks`: how many tasks wait for a resume."]
    failed: Annotated[Count, "For `failing_tasks`: the dead letters of the last day."]
    failed_children: Annotated[Count, "For `failing_tasks`: the failed children of the last day."]
    key: Annotated[str | None, "For `stalled`: the ordering key that the tasks wait for."]
    signal: Annotated[str | None, "For `unread_signals`: the name that the example has got."]
    awaited_signal: Annotated[str | None, "For `unread_signals`: the name that it waits for."]


class OmittedProblems(TypedDict):
    kind: WorkProblemKind
    level: WorkProblemLevel
    count: Count


class WorkProblems(TypedDict):
    problems: Annotated[list[WorkProblem], "The most serious first. `limit` is for each kind."]
    omitted: Annotated[list[OmittedProblems], "How many more problems there are."]
    unchecked: Annotated[list[WorkProblemKind], "The kinds that could not be counted in full."]
    checked: Annotated[list[WorkProblemKind], "All other kinds that this node knows."]


class WaitReason(TypedDict):
    reason: Annotated[str, "As in a task's `waiting_for`."]
    detail: Annotated[str, "That of one of the tasks."]
    count: Count
    oldest_seconds: Seconds
    task_id: Annotated[Id, "The task that has waited longest."]
    type_count: Count
    types: Annotated[list[NamedCount], "The five with the most tasks."]


class WaitingTenant(TypedDict):
    tenant: str
    count: Count
    oldest_seconds: Seconds


class WaitingTasks(TypedDict):
    count: Annotated[Count, "Of all pending tasks."]
    reason_count: Count
    reasons: Annotated[list[WaitReason], "Those with the most tasks."]
    tenant_count: Count
    tenants: Annotated[list[WaitingTenant], "Those with the most tasks."]

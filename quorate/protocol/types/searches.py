"""The types of responses with lists of tasks, groups of errors or waits, and bulk operations."""

from typing import Annotated, Literal, NotRequired, TypedDict

from quorate.protocol.types.tasks import Task
from quorate.protocol.types.values import Count, Cursor, Id, Keywords, Named, Seconds, Time

OperationKind = Literal[
    "purge", "retry_dead", "retry", "cancel", "delete", "wake", "erase", "retry_children",
    "run_now", "resume", "cancel_failed",
]  # fmt: skip


class TaskPage(TypedDict):
    tasks: list[Task]
    count: Count
    next: Cursor
    searched_percent: NotRequired[
        Annotated[Count, "If the page is neither full nor the last: about how far the search is."]
    ]


class NamedCount(TypedDict):
    name: str
    count: Count


class ErrorFigures(TypedDict):
    count: Count
    first_at: Time
    last_at: Time
    last_task_id: Id
    last_error: Annotated[str, "The first line of that task's error, 256 characters at most."]
    queues: list[str]
    type_count: Count
    types: Annotated[list[NamedCount], "The types with the most of these tasks."]
    tenant_count: Count
    tenants: Annotated[list[NamedCount], "The tenants with the most of these tasks."]
    steps: Annotated[list[Count], "Number of failed tasks in each interval of `step_seconds`."]


class ErrorVariant(ErrorFigures):
    error_variant: Annotated[str, "A step, a status code and a name, or `-` for errors with none."]


class ErrorGroup(ErrorFigures):
    error_group: Annotated[
        str, "The first line, with `…` for quoted text, words with digits, addresses and URLs."
    ]
    variant_count: Count
    variants: Annotated[list[ErrorVariant], "The first ones in the order of `sort`."]


class ErrorGroups(TypedDict):
    groups: list[ErrorGroup]
    count: Count
    others: Annotated[Count, "Number of failed tasks in the groups cut off by `limit`."]
    paused: NotRequired[
        Annotated[Count, "Set if paused tasks match too: how many. `paused=true` groups those."]
    ]
    until: Annotated[Time, "End of the last interval in `steps`."]
    step_seconds: Count


class WaitGroup(TypedDict):
    type: str
    kind: Literal["signal", "sleep", "child", "function", "dependency", "paused"]
    step: Annotated[str, "The name of the step or the signal, without its number."]
    varies: Annotated[bool, "Whether the names differ. `…` then replaces words with digits."]
    count: Count
    first_at: Annotated[Time, "Since when the task `first_task_id` waits, which is the longest."]
    last_at: Time
    first_task_id: Id
    queues: NotRequired[Annotated[list[str], "Only for a token with several grants."]]
    until: Annotated[Time | None, "The earliest `blocked_until` of these tasks."]


class Waits(TypedDict):
    waits: list[WaitGroup]
    count: Count
    others: Annotated[Count, "Number of blocked tasks in the groups cut off by `limit`."]
    counted_at: Time


class DeadLetterPage(TypedDict):
    total: Count
    tasks: list[Task]
    count: Count
    next: Cursor


class Operation(TypedDict):
    id: Id
    kind: OperationKind
    queue: str | None
    type: str | None
    done: Count
    total: Count
    finished: bool
    cut_short: NotRequired[
        Annotated[bool, "Set if a full cluster of 0.9 has ended a resume early."]
    ]
    cancelled: NotRequired[Annotated[bool, "Set if it ended early because it was cancelled."]]
    skipped: NotRequired[
        Annotated[
            Count,
            "Set if matching tasks are left: a deletion skips those that run or have ended since "
            "the request. It and a purge skip unfinished workflows. Both, and a cancel, skip "
            "compensations. A resume skips cancelled workflows, and what it would refuse by id.",
        ]
    ]
    compensated: NotRequired[
        Annotated[Count, "For a resume: the workflows that it left out, as they have compensated."]
    ]
    overtaken: NotRequired[
        Annotated[Count, "For a resume: the tasks that it left out, as they were overtaken."]
    ]
    cut_off: NotRequired[
        Annotated[Count, "For a resume: the tasks that it left out, as they were cut off."]
    ]
    over: NotRequired[Annotated[Seconds, "Set if it has a pace: the time for all its tasks."]]
    children: NotRequired[Annotated[Count, "For a deletion: how many of `done` were children."]]
    unfinished: NotRequired[
        Annotated[Count, "For a deletion: children that are deleted once they have ended."]
    ]
    hidden: NotRequired[
        Annotated[Count, "For a deletion: children that stay, because the token lacks their queue."]
    ]
    held: NotRequired[Annotated[bool, "Set while it waits for the end of the maintenance mode."]]
    by: NotRequired[Annotated[str, "The name of the token that started it."]]


class Operations(TypedDict):
    operations: list[Operation]


class ErasedNode(TypedDict):
    id: str
    erased: Annotated[bool, "Whether its log, snapshots and packs have none of the erased data."]
    problem: Annotated[str | None, "Why it cannot erase now, or cannot be asked."]
    kept: Annotated[list[str], "Its files that may have the data, and that only you can delete."]


class Erasure(TypedDict):
    id: Id
    stage: Literal["tasks", "handlers", "records", "maintenance", "files", "finished", "cancelled"]
    deleted: Annotated[Count, "How many tasks it has deleted."]
    workers: Annotated[list[str], "The workers whose handlers have yet to stop."]
    nodes: Annotated[list[ErasedNode], "Empty before the stage `files`."]
    not_reached: Annotated[list[str], "Where copies may be that no erasure can remove."]


class Started(TypedDict):
    operation: Id


class Reach(TypedDict):
    summary: Annotated[str, "Such as `3 workflows and their 41 children; 2 are compensating`."]
    tasks: Annotated[Count, "The tasks to which the action itself applies."]
    workflows: Annotated[Count, "How many of those lead to descendants."]
    children: Annotated[Count, "The descendants, at any depth."]
    compensating: Annotated[Count, "How many of `children` compensate, or belong to one that does."]
    unfinished: Annotated[Count, "How many of `children` have not ended."]
    hidden: Annotated[Count, "Further children, for whose queues the token is not valid."]
    skipped: Annotated[Count, "Further children that match, but that the action leaves alone."]
    complete: Annotated[bool, "False if there was not enough time to count all descendants."]
    spared: NotRequired[Annotated[list[str], "For a cancel: up to 5 compensations that continue."]]


class Matching(TypedDict):
    matching: Annotated[
        Count, "With `dry_run`: how many tasks would change. A deletion counts descendants too."
    ]
    reach: NotRequired[Annotated[Reach, "Set if the action concerns children."]]


class Deleted(TypedDict):
    success: Literal[True]
    reach: NotRequired[Annotated[Reach, "Set if the task had children."]]


TaskActionStarted = Annotated[
    Started | Matching,
    Named("TaskActionStarted"),
    Keywords(oneOf=[{"required": ["operation"]}, {"required": ["matching"]}]),
]


class ResumeGroup(TypedDict):
    """Workflows of one type that a resume treats alike. The lists are those of `example`.

    A list of over 50 steps ends with `…`.
    """

    type: str
    count: Count
    example: Id
    resumed: Annotated[bool, "False if they are left out, because they have compensated."]
    group: Annotated[
        str | None, "If they have begun to compensate: the value of `group` that selects them."
    ]
    cancelled: Annotated[
        bool, "Whether a person has cancelled them. Only a resume by id with `from` drops that."
    ]
    causes: Annotated[list[str], "In words, the failures, timeouts and cancellations in them."]
    forward_from: Annotated[
        str | None, "If nothing is known to be undone: the step to go forward `from`."
    ]
    past_from: Annotated[
        str | None, "The step to go forward `from`, if `past` names all `compensations`."
    ]
    past_to_finish: Annotated[
        list[str], "What `past` must name, so that a failed compensation runs again."
    ]
    given: Annotated[list[str], "The steps that get their results."]
    passed: Annotated[list[str], "The completed compensations that the resume goes past."]
    accepted: Annotated[list[str], "The steps whose changed inputs are accepted."]
    failed: Annotated[list[str], "The paused steps whose failures the handler gets."]
    paused: Annotated[bool, "Whether the tasks are paused, and so have not ended."]
    again: Annotated[list[str], "The steps that run again."]
    new_keys: Annotated[list[str], "Those of `again` that get new step keys."]
    stay: Annotated[list[str], "The steps that keep their outcomes, without compensations."]
    compensations: Annotated[list[str], "The compensations that have completed."]
    unfinished_compensations: Annotated[list[str], "Those that have only begun."]
    discarded_signals: list[str]
    reused_signals: list[str]
    signalled: Annotated[list[Id], "The first 100 workflows whose signals are discarded."]


class WaitingRuns(TypedDict):
    """Failed runs that a resume by filters leaves out, because their schedule allows no overlap."""

    schedule: str
    count: Count
    tasks: Annotated[list[Id], "The oldest 100."]


class PreviewedChild(TypedDict):
    id: Id
    step: Annotated[str, "The path of its step, such as `order#1/charge#1`."]
    type: str | None
    status: Annotated[str, "That of the task, or `gone`, `erased` or `hidden`."]
    action: Annotated[
        Literal["resume", "rerun", "replace", "stay"],
        "`rerun`: it is gone, and runs from its start under its old id. `replace`: a task with a "
        "new id runs instead.",
    ]


class ResumePreview(TypedDict):
    summary: Annotated[str, "The counts in words, also those of children and dependants."]
    matching: Annotated[Count, "How many tasks would be resumed. Above 20,000, at most so many."]
    compensated: Annotated[Count, "How many are left out, because they have compensated."]
    overtaken: Annotated[Count, "How many are left out, because they were overtaken."]
    cut_off: Annotated[
        Count, "How many are left out, because they have `max_attempts=1`, and were cut off."
    ]
    skipped: Annotated[Count, "How many others are left out, because a resume by id is refused."]
    reason: Annotated[str | None, "That refusal, for the first of `skipped`."]
    warning: Annotated[str | None, "What to check first."]
    signals_advice: Annotated[str | None, "What to do about discarded signals."]
    groups: Annotated[list[ResumeGroup], "The 20 largest groups."]
    other_groups: Annotated[Count, "How many more there are."]
    waiting_runs: list[WaitingRuns]
    children: Annotated[list[PreviewedChild], "Up to 1,000 uncompleted or replaced descendants."]
    dependants: Annotated[
        list[Id], "The tasks that these failures have cancelled, and that are resumed with them."
    ]


ResumeStarted = Annotated[
    Started | ResumePreview,
    Named("ResumeStarted"),
    Keywords(oneOf=[{"required": ["operation"]}, {"required": ["matching"]}]),
]

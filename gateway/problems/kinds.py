"""For each kind of problem: how serious it is, its texts, and the filter that finds its tasks."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from quorate.protocol import types

_ERRORS = "`quorate errors` groups the failed tasks, and shows how to resume them."
_RESUME = (
    "Paused tasks wait for you: `quorate resume --paused` tries their steps again. To select only"
    " these, add --error-group with this error. `quorate task ID` shows the other ways to go on."
)
_RUN_NOW = (
    "Tasks that are retrying go on by themselves. `quorate run-now --all` ends the backoff of all"
    " tasks. To select only these, give --error-group with this error in place of --all."
)


class Kind(NamedTuple):
    """One kind of problem. Its summary and advice name nothing, so bug reports may include them."""

    level: types.WorkProblemLevel
    one: str  # The summary after the count, in the singular.
    many: str  # The same in the plural.
    advice: str
    status: types.TaskStatus | None = None  # The status by which to search for the tasks.
    name: str = ""  # A format string that gets `Subject.name` and the worker's id.
    name_filter: str | None = None  # The search parameter that takes `Subject.name`.


# The most serious come first.
KINDS: Mapping[types.WorkProblemKind, Kind] = {
    "crashing_tasks": Kind(
        "error",
        "task seems to kill its workers",
        "tasks seem to kill their workers",
        "Look for a crash or a lack of memory in the logs of the lost workers. Give the type"
        " process=True, so that a crash ends only the handler's own process.",
    ),
    "no_worker": Kind(
        "error",
        "task has no worker that serves it",
        "tasks have no worker that serves them",
        "Start a worker with the handler's module, queue and tags. `quorate worker MODULE --check`"
        " names the handlers that it would not serve.",
        "pending",
        ", with the tags {}",
    ),
    "unknown_limit": Kind(
        "error",
        "task waits for a limit that does not exist",
        "tasks wait for a limit that does not exist",
        "Create the limit with `quorate apply`. If its name is a mistake, create it with"
        " `quorate limits set` or `quorate queues set`, or cancel the tasks.",
        name=", with the limit {}",
    ),
    "unapplied": Kind(
        "warning",
        "worker has declarations that are not in force",
        "workers have declarations that are not in force",
        "Until then, schedules and limits differ from the code. The worker's log has the details.",
        name="{}",
    ),
    "stalled": Kind(
        "warning",
        "task waits",
        "tasks wait",
        "Find out what the running tasks wait for. Cancel them with `quorate cancel --force` or"
        " restart their workers, and give the type a timeout. A handler that waits for another"
        " task's result() keeps its slot: run that task as a child, with context.step().",
        "pending",
    ),
    "failing_worker": Kind(
        "error",
        "attempt has failed on one worker while others succeed, so it is held back",
        "attempts have failed on one worker while others succeed, so it is held back",
        "It gets only an occasional task of this type, until one succeeds. Compare its host,"
        " settings and code with those of the others. `quorate workers drain ID` stops it.",
        name=", on the worker {} (id {})",
    ),
    "failing_tasks": Kind(
        "error",
        "task has failed permanently",
        "tasks have failed permanently",
        "Mend the cause. Then use Repair on the overview.",
    ),
    "long_runs": Kind(
        "warning",
        "task has run",
        "tasks have run",
        "If it hangs, cancel it with `quorate cancel --force`, and give its type a timeout. A"
        " handler that reports progress is not listed.",
        "processing",
    ),
    "repeating_tasks": Kind(
        "warning",
        "task has snoozed or was interrupted again and again",
        "tasks have snoozed or were interrupted again and again",
        "That uses no attempts, so it may never end. `quorate task ID` shows the reason. Mend the"
        " cause, or cancel the tasks. A ttl limits how long a task snoozes.",
    ),
    "unread_signals": Kind(
        "warning",
        "workflow waits for a signal, but has got one that its type does not read",
        "workflows wait for a signal, but have got one that their type does not read",
        "If the name is misspelt, correct the sender, and send the right signal with"
        " `quorate signal`.",
        "blocked",
    ),
    "slow_runs": Kind(
        "warning",
        "run took",
        "runs took",
        "Look at what the handler calls, and at the last deployment.",
    ),
    "refused_starts": Kind(
        "warning",
        "delivery was rejected in the last two minutes",
        "deliveries were rejected in the last two minutes",
        "The tasks' data or saved steps do not fit the workers' code. Mend it, or roll it back."
        " `quorate check` tells whether the earlier code fits the tasks that exist by now.",
    ),
    "blocked_slots": Kind(
        "warning",
        "slot is blocked",
        "slots are blocked",
        "A handler goes on after its timeout, or blocks its whole worker. More workers would be"
        " blocked too. Mend what the handler waits for, and give that call a timeout of its own.",
        "processing",
    ),
    "lost_worker": Kind(
        "warning",
        "worker was lost in the last ten minutes",
        "workers were lost in the last ten minutes",
        "The tasks of a lost worker run again. The end of its log may show the cause.",
        name="the worker {}",
    ),
    "backlog": Kind(
        "warning",
        "task waits",
        "tasks wait",
        "Start more workers. To let other tasks pass, give the queue a tenant_concurrency, or"
        " submit them with a higher priority.",
        "pending",
    ),
    "full_cluster": Kind(
        "warning",
        "workflow waits for space",
        "workflows wait for space",
        "They go on when other workflows end. If none can, raise this quota on all nodes, or cancel"
        " some workflows.",
        "pending",
        ", at the quota {}",
    ),
    "full_queue": Kind(
        "warning",
        "task fills its queue to over 80 % of its max_length",
        "tasks fill their queue to over 80 % of its max_length",
        "A full queue refuses new tasks. Start more workers, or raise max_length.",
    ),
    "dead_letter_space": Kind(
        "warning",
        "dead letter takes over half of the space for unfinished tasks",
        "dead letters take over half of the space for unfinished tasks",
        "A full cluster refuses new tasks. Resume them with `quorate resume --all`, or delete the"
        " old ones with `quorate delete --status failed --finished-before 7d`.",
        "failed",
    ),
    "held_key": Kind(
        "warning",
        "task waits for a key that a failed task holds",
        "tasks wait for keys that failed tasks hold",
        "Mend the cause of the failure. Then `quorate resume ID` runs the failed task again, and"
        " the others follow in order. Cancel the failed task to go on without it.",
        "failed",
    ),
    "small_limit": Kind(
        "warning",
        "task can never start, because it needs more units than its limit has",
        "tasks can never start, because they need more units than their limit has",
        "Raise the limit's concurrency, or cancel the tasks.",
        "pending",
        ", with the limit {}",
        "needs_limit",
    ),
    "failed_children": Kind(
        "warning",
        "child of a workflow has failed",
        "children of workflows have failed",
        _ERRORS,
        "failed",
    ),
    "dead_letters": Kind(
        "notice",
        "task failed permanently over a day ago",
        "tasks failed permanently over a day ago",
        _ERRORS,
        "failed",
    ),
    "expired_tasks": Kind(
        "notice",
        "task expired in the last hour",
        "tasks expired in the last hour",
        "Unless you intend this, add workers, or raise the tasks' ttl or limits.",
        "expired",
    ),
    "skipped_occurrences": Kind(
        "notice",
        "scheduled run was skipped in the last hour",
        "scheduled runs were skipped in the last hour",
        "An earlier task or one of its children had not ended, or the type was refused. See"
        " `quorate tasks --schedule NAME`. If no worker has that task's handler any more, cancel"
        " the task, and delete the schedule unless your code declares it.",
        name=", of the schedule {}",
        name_filter="schedule",
    ),
    "missed_occurrences": Kind(
        "notice",
        "scheduled run was missed in the last hour",
        "scheduled runs were missed in the last hour",
        "The schedule was paused, or the cluster could accept no task. Its catch_up decides how"
        " many runs are made up.",
        name=", of the schedule {}",
        name_filter="schedule",
    ),
}


def incident_advice(retrying: int, paused: int, failed: int) -> str:
    """The advice for an incident. It names only the commands that apply to some of its tasks."""
    parts = ((_RUN_NOW, retrying), (_RESUME, paused), (_ERRORS, failed))
    return " ".join([KINDS["failing_tasks"].advice, *(text for text, count in parts if count)])


def format_summary(kind: types.WorkProblemKind, count: int) -> str:
    """The summary of a problem."""
    return f"{count:,} {KINDS[kind].one if count == 1 else KINDS[kind].many}"

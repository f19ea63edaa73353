"""The checks of tasks and workers for nodes before 0.8, which have no list of problems."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.client.failover import Object
from quorate.node.doctor.findings import Finding, Level, duration
from quorate.node.doctor.survey import LONG_WAIT_SECONDS, Survey

_FAILURES = "`quorate errors` groups them, and shows how to retry or resume them."
NO_PROGRESS = Finding(
    Level.UNKNOWN, "nodes before 0.9 do not check whether tasks hang", "Upgrade the nodes."
)
# For each kind: what follows the count 1, what follows other counts, and the advice.
_TEXTS = {
    "failed_children": (
        "child of an uncompleted workflow has failed",
        "children of uncompleted workflows have failed",
        _FAILURES,
    ),
    "dead_letters": ("task has failed permanently", "tasks have failed permanently", _FAILURES),
    "expired_tasks": (
        "task expired in the last hour",
        "tasks expired in the last hour",
        (
            "See `quorate tasks --status expired`. Unless you intend this, add workers, or raise "
            "the tasks' ttl or limits."
        ),
    ),
    "skipped_occurrences": (
        "scheduled run was skipped in the last hour",
        "scheduled runs were skipped in the last hour",
        (
            "An earlier task or one of its children had not ended, or the type was refused. See "
            "`quorate tasks --schedule NAME`."
        ),
    ),
    "missed_occurrences": (
        "scheduled run was missed in the last hour",
        "scheduled runs were missed in the last hour",
        (
            "The schedule was paused, or the cluster could accept no task. Its catch_up decides "
            "how many runs are made up."
        ),
    ),
}


def tasks(survey: Survey) -> Iterator[Finding]:
    """No failed task waits for a person, and in the last hour nothing expired or was skipped."""
    if not survey.symptoms:
        advice = "This check needs a leader, and a node after 0.6 that answers within --timeout."
        yield Finding(Level.UNKNOWN, "failed, expired and skipped work could not be read", advice)
        return
    yield from map(_finding, survey.symptoms["symptoms"])
    yield NO_PROGRESS
    if kinds := ", ".join(survey.symptoms["unchecked"]).replace("_", " "):
        advice = "Finish the upgrade with `quorate cluster upgrade`, or use a token for all queues."
        yield Finding(Level.UNKNOWN, f"these could not all be counted: {kinds}", advice)


def workers(survey: Survey) -> Iterator[Finding]:
    """No slot is blocked, and the tasks that have waited long have a worker that could run them."""
    if blocked := survey.blocked_workers:
        slots = sorted(
            f"{worker['name']}: {worker['blocked_slots']} of {worker['slots']}"
            for worker in blocked
        )
        advice = (
            "A handler ignores its timeout, or blocks its whole worker. If this lasts, restart the"
            " worker, and use process=True or --restart-when-blocked."
        )
        yield Finding(Level.WARNING, "workers have blocked slots", advice, detail="; ".join(slots))
    if survey.waiting is None:
        advice = "This check needs a leader, and nodes that answer within --timeout."
        yield Finding(Level.UNKNOWN, "the waiting tasks could not be read", advice)
        return
    waited = f"tasks have waited for over {duration(LONG_WAIT_SECONDS)}"
    unserved = {
        task.get("waiting_detail") or f"no worker serves {task['type']} in {task['queue']}"
        for task in survey.waiting
        if task.get("waiting_for") == "worker"
    }
    if unserved:
        advice = (
            "Start a worker with the handler's module, queue and tags. `quorate worker MODULE"
            " --check` names the handlers that it would not serve."
        )
        yield Finding(Level.WARNING, waited, advice, detail="; ".join(sorted(unserved)))
    if survey.has_more_waiting:
        advice = "`quorate queues` shows the backlogs, and `quorate task ID` says why a task waits."
        yield Finding(Level.UNKNOWN, "only a sample of the waiting tasks was checked", advice)


def _finding(symptom: Object) -> Finding:
    kind, count, groups = symptom["kind"], symptom["count"], symptom["groups"]
    one, many, advice = _TEXTS.get(kind, (kind, kind, None))  # A newer node may know more kinds.
    details = [
        f"{group['schedule'] or group['type']} in the queue {group['queue']}: {group['count']:,}"
        for group in groups
    ]
    if others := count - sum(group["count"] for group in groups):
        details.append(f"others: {others:,}")
    message = f"{count:,} {one if count == 1 else many}"
    return Finding(Level(symptom["level"]), message, advice, detail="; ".join(details))

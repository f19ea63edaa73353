"""Turns the nodes' list of problems into findings. The nodes do the judging."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.cli.doctor.findings import Finding, Level
from quorate.cli.doctor.survey import Survey
from quorate.client.failover import Object

_OF_WORKERS = frozenset(
    {"no_worker", "backlog", "blocked_slots", "lost_worker", "refused_starts", "failing_worker"}
)
_LEVELS = {"error": Level.ERROR, "warning": Level.WARNING, "notice": Level.NOTICE}
_UNREAD = Finding(
    Level.UNKNOWN,
    "the list of problems could not be read",
    "This check needs a leader, and a node that answers within --timeout.",
)


def workers(survey: Survey) -> Iterator[Finding]:
    """The problems that more or other workers would solve."""
    if not survey.problems:
        yield _UNREAD
        return
    yield from _findings(survey.problems, of_workers=True)


def tasks(survey: Survey) -> Iterator[Finding]:
    """All other problems, also those of kinds that only a newer node knows."""
    if not survey.problems:
        yield _UNREAD
        return
    yield from _findings(survey.problems, of_workers=False)
    if kinds := ", ".join(survey.problems["unchecked"]).replace("_", " "):
        advice = (
            "A node that has just started must first observe the running tasks. Otherwise, use a"
            " token for all queues."
        )
        yield Finding(Level.UNKNOWN, f"these could not all be counted: {kinds}", advice)


def _findings(report: Object, *, of_workers: bool) -> Iterator[Finding]:
    for problem in report["problems"]:
        if (problem["kind"] in _OF_WORKERS) == of_workers:
            yield _finding(problem, problem["summary"], problem["advice"], _detail(problem))
    for problem in report["omitted"]:
        if (problem["kind"] in _OF_WORKERS) == of_workers:
            message = f"further problems of the kind {problem['kind']}: {problem['count']:,}"
            yield _finding(problem, message, "The dashboard's overview can list them.", None)


def _detail(problem: Object) -> str:
    """All that the overview's card says besides the summary and the advice."""
    parts = [": ".join(filter(None, (problem["subject"], problem["error"], problem["key"])))]
    if signal := problem.get("signal"):
        parts.append(f"got the signal {signal}, but waits for {problem['awaited_signal']}")
    if problem["type_count"] > 1:
        parts.append(f"types: {_largest(problem['types'], problem['type_count'])}")
    if problem["tenants"]:
        parts.append(f"tenants: {_largest(problem['tenants'], problem['tenant_count'])}")
    if problem["since"]:
        parts.append(f"since {problem['since']}")
    if problem["task_id"] and problem["task_id"] not in problem["subject"]:
        parts.append(f"for example the task {problem['task_id']}")
    return "; ".join(parts)


def _largest(largest: list[Object], count: int) -> str:
    names = ", ".join(f"{entry['name']} ({entry['count']:,})" for entry in largest)
    return names + (f" and {count - len(largest):,} more" if count > len(largest) else "")


def _finding(problem: Object, message: str, advice: str, detail: str | None) -> Finding:
    # Scripts rely on the exit status. So no problem counts as an error, and a mere warning about
    # dead letters does not even fail --strict.
    level = _LEVELS.get(problem["level"], Level.WARNING)
    are_dead_letters = problem["kind"] == "failing_tasks" and not problem.get("failed_children")
    is_harmless = level is Level.NOTICE or (level is Level.WARNING and are_dead_letters)
    exit_level = Level.NOTICE if is_harmless else Level.WARNING
    return Finding(level, message, advice, detail=detail, exit_level=exit_level)

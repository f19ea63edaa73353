"""Count what happened to the tasks whose submission was acknowledged. Gives no verdict."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from quorate.chaos.checkers.evidence import Evidence
from quorate.chaos.lab.history import Row, Type

FINAL = frozenset({"completed", "failed", "cancelled", "expired"})


@dataclass(frozen=True, slots=True, kw_only=True)
class Account:
    """What happened to the submitted tasks, by task id."""

    acknowledged: Mapping[str, Row]  # The first acknowledgement of each task.
    lost: Sequence[str]  # Acknowledged, but no node knows the task.
    unfinished: Sequence[str]  # Acknowledged and known, but not in a final status.
    unchecked: Sequence[str]  # Acknowledged, but no node answered the status request.
    ran_refused: Sequence[str]  # Reached a final status, although every submission was refused.

    def losses(self) -> Iterator[str]:
        """Yield a message each for lost tasks, unfinished tasks, and refused tasks that ran."""
        if self.lost:
            were = "was" if len(self.lost) == 1 else "were"
            share = f"{len(self.lost)} of {len(self.acknowledged)}"
            yield f"{share} acknowledged tasks {were} lost"
        if self.unfinished:
            count = len(self.unfinished)
            yield f"{count} acknowledged {'task' if count == 1 else 'tasks'} never ended"
        if self.ran_refused:
            count = len(self.ran_refused)
            yield f"{count} refused {'task was' if count == 1 else 'tasks were'} run anyway"

    def describe(self) -> str:
        """Summarise in one line what happened to the tasks."""
        ended = len(self.acknowledged) - sum(map(len, (self.lost, self.unfinished, self.unchecked)))
        parts = [f"{len(self.acknowledged)} tasks were acknowledged: {ended} have ended"]
        parts.append(f"{len(self.unfinished)} have not")
        parts.append(f"{len(self.lost)} {'is' if len(self.lost) == 1 else 'are'} lost")
        if self.unchecked:
            parts.append(f"{len(self.unchecked)} could not be checked because no node answered")
        return ", ".join(parts)


def account(evidence: Evidence) -> Account:
    """Classify the submitted tasks, using the clients' history and each task's final status."""
    submissions = [row for row in evidence.rows if row.f == "submit" and row.task_id is not None]
    acknowledged: dict[str, Row] = {}
    for row in sorted(submissions, key=lambda row: row.returned):
        if row.type is Type.OK:
            acknowledged.setdefault(row.task_id or "", row)
    attempted = {row.task_id for row in submissions if row.type is not Type.FAIL}
    attempted |= evidence.workflows.created
    final = evidence.final or {}
    # A finished task may no longer exist, because its retention ended or a client deleted it.
    removed = {
        event.task_id: event.status
        for event in evidence.events
        if event.kind == "removed" and event.status in FINAL
    }
    statuses = {
        task_id: final[task_id] or removed.get(task_id)
        for task_id in acknowledged
        if task_id in final
    }
    unfinished = [task_id for task_id, status in statuses.items() if status and status not in FINAL]
    return Account(
        acknowledged=acknowledged,
        lost=[task_id for task_id, status in statuses.items() if status is None],
        unfinished=unfinished,
        unchecked=[task_id for task_id in acknowledged if task_id not in final],
        ran_refused=sorted(
            task_id
            for task_id, status in final.items()
            if status in FINAL and task_id not in attempted
        ),
    )

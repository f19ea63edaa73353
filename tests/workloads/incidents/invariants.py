"""Checks when backoffs end, and the counts of errors. The workload `queues` checks the filters."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from quorate.base.values.events import Event
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.read_only.searches.causes import ListCauses
from quorate.cluster.state_machine.tasks.commands import Accepted, RunNow


class IncidentPromises:
    """Follows the tasks of the responders."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._errors: dict[str | None, str] = {}  # Of the dead letters.

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        for command, reply in replies:
            is_run_now = isinstance(command, RunNow) and isinstance(reply, Accepted)
            if is_run_now and reply.status == "retrying":
                yield "a request ends a backoff", f"{reply.task_id} is still retrying"
        relevant = [event for event in events if (event.task_id or "").startswith("responder")]
        for event in relevant:
            self._errors.pop(event.task_id, None)
            if event.kind == "failed" and event.error and "HTTP" in event.error:
                self._errors[event.task_id] = event.error.partition("\n")[0]
        if relevant and (counts := self._reported_counts()) != Counter(self._errors.values()):
            yield "each dead letter counts in the group of its error", f"{counts}, {self._errors}"

    def _reported_counts(self) -> Counter[str]:
        counts, query = Counter[str](), ListCauses()
        while True:
            page = self._machine.answer(query)
            for share in page.shares:
                # Only responders' errors name HTTP. A group has "…" in place of the status code.
                if "HTTP" in share.cause.group:
                    counts[share.cause.group.replace("…", share.cause.variant)] += len(share.times)
            if page.next is None:
                return counts
            query = ListCauses(cursor=page.next)

"""Checks erasures, and what deletions leave.

The checker recognizes a simulated customer's tasks by their ids, and its texts by a marker, so it
does not rely on what the state machine records about tenants.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from quorate.base.values.events import Event
from quorate.chaos.simulation.invariants.entries import Finding, Replies
from quorate.cluster import codec
from quorate.cluster.state_machine.commands import Refused
from quorate.cluster.state_machine.erasing.erasures import EraseTenant
from quorate.cluster.state_machine.event_history import ERASED
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.operations.archived_tasks import ActOnFound
from quorate.cluster.state_machine.operations.commands import Started
from quorate.cluster.state_machine.snapshot.writer import dump
from quorate.cluster.state_machine.tasks.commands import Submit
from tests.workloads.queues.invariants import Exemptions

STATE = "the state has nothing of an erased tenant"
FILES = "a node that reports an erasure has nothing of it on its disk"
REFUSED = "a tenant gets no tasks while it is being erased"
TEXTS = "the events of a removed task have no texts"


def tenant_in(task_id: str) -> str:
    """The tenant of a customer's task, whose id begins with that of the customer's erasure."""
    return f"[{task_id.partition('/')[0]}]"


def marker_of(tenant: str) -> str:
    """The marker that all texts of a customer contain."""
    return f"<{tenant[1:-1]}>"


class ErasurePromises(Exemptions):
    """Follows the erasures from entry to entry."""

    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._open: set[str] = set()  # The tenants that are being erased.
        self._with_texts: set[str | None] = set()  # The tasks that have an event with a text.
        self._erased: set[str] = set()  # The tasks of other clients that an erasure has found.
        self._others: set[str] = set()  # The ids of the erasures that other clients have started.

    def removes(self, task_id: str) -> bool:
        """Whether an unfinished erasure selects this task."""
        return tenant_in(task_id) in self._open or task_id in self._erased

    def after(self, replies: Replies, events: Sequence[Event]) -> Iterator[Finding]:
        """Check one entry."""
        # A `tenant_erased` event carries the erasure's id in `error`.
        ended = {tenant_in(event.error or "") for event in events if event.kind == "tenant_erased"}
        self._open -= ended
        for command, reply in replies:
            if isinstance(command, EraseTenant) and reply == Started(
                command.operation_id, is_duplicate=False
            ):
                if command.tenant == tenant_in(command.operation_id):
                    self._open.add(command.tenant)
                else:
                    self._others.add(command.operation_id)
            elif isinstance(command, ActOnFound) and command.operation_id in self._others:
                self._erased.update(task_id for task_id, _ in command.tasks)
            elif isinstance(command, Submit) and not isinstance(reply, Refused):
                tenants = {new.spec.tenant or "" for new in command.tasks}
                ended -= tenants  # It came just after the end.
                if tenants & self._open:
                    yield REFUSED, f"{command.tasks[0].id} was accepted"
        for tenant in sorted(ended):
            yield from self._check_remnants(tenant)
        yield from self._check_texts(events)

    def _check_remnants(self, tenant: str) -> Iterator[Finding]:
        if marker_of(tenant).encode() in b"".join(codec.dump_state_machine(self._machine)):
            yield STATE, f"a backup would have texts of {tenant}"
        for _, name, *values in dump(self._machine):
            if tenant in repr(values):
                yield STATE, f"its section {name} names {tenant}"

    def _check_texts(self, events: Sequence[Event]) -> Iterator[Finding]:
        self._with_texts |= {event.task_id for event in events if event.detail}
        removals = [event for event in events if event.kind == "removed"]
        gone = {event.task_id: event for event in removals if event.task_id in self._with_texts}
        if not gone:
            return
        for event in self._machine.state.ring:
            is_earlier = event.task_id in gone and event.position < gone[event.task_id].position
            if is_earlier and event.kind != "removed" and event.detail not in (None, ERASED):
                yield TEXTS, f"{event.kind} of {event.task_id} has one"

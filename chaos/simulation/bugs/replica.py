"""Planted bugs in the replica and the state machine: proposals, reads, time, leases."""

from __future__ import annotations

import asyncio
import dataclasses
from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap, wrap_command
from quorate.chaos.simulation.hosts.host import EPOCH_MS
from quorate.cluster.hooks import Hooks
from quorate.cluster.raft.engine import Engine
from quorate.cluster.replication.old_rules import OldRules
from quorate.cluster.replication.proposals import Proposals
from quorate.cluster.replication.read_index import AppliedWaiters
from quorate.cluster.replication.sequencer import ForwardedBatch, Sequencer
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import leases, transitions
from quorate.cluster.state_machine.tasks.commands import Complete, Submit


@planted(
    "read-without-a-round",
    removes="a read waits until a majority has confirmed the leader",
    profile="usurped",
)
def _read_without_a_round(stack: ExitStack) -> None:
    replace(stack, Engine, "has_confirmed", constant(True))


@planted(
    "read-from-the-round-before",
    removes="a read waits for a heartbeat round that began after the read",
    profile="usurped",
)
def _read_from_the_round_before(stack: ExitStack) -> None:
    def has_confirmed(original: Any, self: Engine, round_number: int) -> bool:
        return bool(original(self, round_number - 1))

    wrap(stack, Engine, "has_confirmed", has_confirmed)


@planted(
    "serve-before-the-no-op",
    removes="a leader serves only after it has applied an entry of its term (§8)",
)
def _serve_before_the_no_op(stack: ExitStack) -> None:
    replace(stack, Engine, "is_serving", lambda _original: property(lambda self: self.is_leader))


@planted("read-unapplied", removes="a read waits until its node has applied the read index")
def _read_unapplied(stack: ExitStack) -> None:
    async def at_once(self: AppliedWaiters, index: int, deadline: float) -> None:
        """Return without waiting."""

    wait = AppliedWaiters.wait

    # This loop needs the real wait. Otherwise it would never yield, and the run would hang.
    async def wait_until_raised(self: OldRules, deadline: float) -> None:
        while self._machine.has_old_rules:
            self._engine.want_entries()
            await wait(self._applied, self._engine.applied_index + 1, deadline)

    replace(stack, AppliedWaiters, "wait", lambda _original: at_once)
    replace(stack, OldRules, "wait_until_raised", lambda _original: wait_until_raised)


@planted(
    "parcels-of-another-term",
    removes="a leader accepts a forwarded proposal only if it was sent for the current term",
    profile="late-words",
)
def _batches_of_another_term(stack: ExitStack) -> None:
    def take(original: Any, self: Sequencer, batch: ForwardedBatch) -> None:
        original(self, batch._replace(term=self._engine.term))

    wrap(stack, Sequencer, "take", take)


@planted(
    "parcels-not-remembered",
    removes="a leader accepts forwarded proposals at most once",
    profile="late-words",
)
def _batches_not_remembered(stack: ExitStack) -> None:
    replace(stack, Sequencer, "_was_taken", constant(False))


@planted(
    "refuse-what-was-forgotten",
    removes="a node refuses a forwarded proposal only if the node has certainly not accepted it",
    profile="begun-anew",
)
def _refuse_what_was_forgotten(stack: ExitStack) -> None:
    replace(stack, Sequencer, "_is_certainly_not_taken", constant(True))


@planted(
    "parcels-sent-anew-too-soon",
    removes="proposals are sent again only after an entry of a later term is applied",
)
def _batches_sent_anew_too_soon(stack: ExitStack) -> None:
    def leader_changed(original: Any, self: Hooks) -> None:
        self.parts.proposals.term_applied(self.parts.engine.term)
        original(self)

    wrap(stack, Hooks, "_leader_changed", leader_changed)


@planted(
    "expired-is-certain",
    removes="a forwarded proposal that is not answered in time has an unknown outcome",
)
def _expired_is_certain(stack: ExitStack) -> None:
    def expire(original: Any, self: Proposals, now: float) -> None:
        for number in [
            number
            for number, batch in self._sent.items()
            if any(proposal.deadline <= now for proposal in batch.proposals)
        ]:
            self.refused(number)
        original(self, now)

    wrap(stack, Proposals, "expire", expire)


@planted(
    "clock-read-in-apply", removes="applying an entry reads no clock: the time is in the entry"
)
def _clock_read_in_apply(stack: ExitStack) -> None:
    def apply_entry(original: Any, self: StateMachine, commands: Any, **kwargs: Any) -> Any:
        loop = asyncio._get_running_loop()
        if loop is not None:
            kwargs["wall_time_ms"] = EPOCH_MS + int(loop.time() * 1_000)
        return original(self, commands, **kwargs)

    wrap(stack, StateMachine, "apply_entry", apply_entry)


@planted("lease-token-reused", removes="lease tokens only increase")
def _lease_token_reused(stack: ExitStack) -> None:
    def grant(original: Any, state: State, task: Any, worker: Any, **kwargs: bool) -> None:
        if state.newest_token % 4 == 3:  # The counter sticks here, so the next token is repeated.
            state.newest_token -= 1
        original(state, task, worker, **kwargs)

    wrap(stack, leases, "grant", grant)


@planted(
    "late-completion-accepted",
    removes="a superseded lease token is rejected",
    profile="late-workers",
)
def _late_completion_accepted(stack: ExitStack) -> None:
    def complete(original: Any, state: State, command: Complete) -> Any:
        task = state.task(command.task_id)
        run = None if task is None else task.run
        if run is not None and run.worker_id is not None and run.lease_token is not None:
            command = dataclasses.replace(command, lease_token=run.lease_token)
        return original(state, command)

    wrap_command(stack, Complete, complete)


@planted("submit-ids-forgotten", removes="resubmitting a task id returns the same task")
def _submit_ids_forgotten(stack: ExitStack) -> None:
    def submit(original: Any, state: State, command: Submit) -> Any:
        for new in command.tasks:
            task = state.task(new.id)
            if task is not None and task.status is TaskStatus.COMPLETED:
                transitions._remove(state, task, None)
                state.events.pop()  # Hide the `removed` event, which would excuse the new task.
        return original(state, command)

    wrap_command(stack, Submit, submit)


@planted("no-grace", removes="after an election, every worker gets a full lease period")
def _no_grace(stack: ExitStack) -> None:
    def begin_term(original: Any, state: State, command: BeginTerm) -> Any:
        until = state.grace_until_ms
        reply = original(state, command)
        state.grace_until_ms = until
        return reply

    wrap_command(stack, BeginTerm, begin_term)


@planted("cluster-time-jumps", removes="cluster time continues across a change of leader")
def _cluster_time_jumps(stack: ExitStack) -> None:
    def begin(original: Any, self: Sequencer) -> None:
        original(self)
        self._clock_base_ms += 3_600_000

    wrap(stack, Sequencer, "begin", begin)

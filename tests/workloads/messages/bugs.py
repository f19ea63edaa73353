"""Planted bugs in messages."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace as changed
from typing import Any

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.base.values.step_values import FIRST_REPLAY
from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap, wrap_command
from quorate.cluster.state_machine.messages import hand_over, sending
from quorate.cluster.state_machine.records.steps import Steps
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.unique import duplicates
from tests.workloads.messages import invariants as rules

PROFILE = "messages"


def _ignore_reason_to_stop(stack: ExitStack, reason: str) -> None:
    def reason_to_stop(original: Any, *args: Any) -> str | None:
        why: str | None = original(*args)
        return None if why and reason in why else why

    wrap(stack, hand_over, "reason_to_stop", reason_to_stop)


@planted("messages-start-a-task-each", removes=rules.ONE_TASK, profile=PROFILE)
def _start_a_task_each(stack: ExitStack) -> None:
    replace(stack, duplicates, "find_equal", constant(None))


@planted("messages-pass-an-equal-task-by", removes=rules.ONE_TASK, profile=PROFILE)
def _pass_an_equal_task_by(stack: ExitStack) -> None:
    replace(stack, hand_over, "equal_task", constant(None))


@planted("messages-stored-twice", removes=rules.ONCE, profile=PROFILE)
def _stored_twice(stack: ExitStack) -> None:
    def send(original: Any, state: State, command: sending.Send) -> Any:
        (new,) = command.tasks
        return original(state, changed(command, tasks=(new._replace(idempotency=None),)))

    wrap_command(stack, sending.Send, send)


@planted("messages-share-their-ids", removes=rules.ONCE, profile=PROFILE)
def _share_their_ids(stack: ExitStack) -> None:
    replace(stack, sending, "NAMED_IDS_FROM", lambda _original: NEWEST_VERSION + 1)


@planted("messages-cross-tenants", removes=rules.OWN_TENANT, profile=PROFILE)
def _cross_tenants(stack: ExitStack) -> None:
    replace(stack, sending, "_refusal", constant(None))


@planted("messages-lost-at-the-end", removes=rules.HANDED_OVER, profile=PROFILE)
def _lost_at_the_end(stack: ExitStack) -> None:
    replace(stack, hand_over, "reason_to_stop", constant("of a bug"))


@planted("messages-read-twice", removes=rules.IN_PLACE, profile=PROFILE)
def _read_twice(stack: ExitStack) -> None:
    replace(stack, Steps, "note_read", constant(None))


@planted("messages-chain-for-ever", removes=rules.BOUNDED, profile=PROFILE)
def _chain_for_ever(stack: ExitStack) -> None:
    _ignore_reason_to_stop(stack, "handed over before")


@planted("messages-outlive-a-cancel", removes=rules.NOT_AFTER_CANCEL, profile=PROFILE)
def _outlive_a_cancel(stack: ExitStack) -> None:
    _ignore_reason_to_stop(stack, "asked to cancel")


@planted("messages-reach-old-workers", removes=rules.REPORTED, profile=PROFILE)
def _reach_old_workers(stack: ExitStack) -> None:
    replace(stack, sending, "THIRD_REPLAY", lambda _original: FIRST_REPLAY)

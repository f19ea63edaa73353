"""Planted bugs in the owners of limits, queues and schedules."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import replace as with_fields
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, replace_command
from quorate.cluster.state_machine.flow_control import changes as flow_control
from quorate.cluster.state_machine.flow_control.commands import SetLimit
from quorate.cluster.state_machine.owners import disowning
from quorate.cluster.state_machine.schedules import changes as schedules
from tests.workloads.skipped_sections import skip_sections

PROFILE = "deployed"


def _replace_claim(stack: ExitStack, make: Any) -> None:
    for module in (flow_control, schedules):
        replace(stack, module, "claim", make)


@planted("owners-overruled", removes="only an owner declares other settings", profile=PROFILE)
def _owners_overruled(stack: ExitStack) -> None:
    _replace_claim(
        stack, lambda claim: lambda *owners, **named: claim(*owners, **named | {"is_change": False})
    )


@planted("owners-dropped-by-hand", removes="a change by hand keeps the owners", profile=PROFILE)
def _owners_dropped_by_hand(stack: ExitStack) -> None:
    _replace_claim(
        stack, lambda claim: lambda old, claimed, **named: claimed and claim(old, claimed, **named)
    )


@planted("schedules-overwritten", removes="only an owner changes the type", profile=PROFILE)
def _schedules_overwritten(stack: ExitStack) -> None:
    replace(stack, schedules, "_name_clash", constant(None))


@planted("others-pruned", removes="pruning spares what others own", profile=PROFILE)
def _others_pruned(stack: ExitStack) -> None:
    replace(stack, disowning, "remaining", constant(()))


@planted("workers-replace-limits", removes="a worker creates only missing limits", profile=PROFILE)
def _workers_replace_limits(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        return lambda state, command: original(state, with_fields(command, only_if_missing=False))

    replace_command(stack, SetLimit, make)


@planted("owners-lost-in-snapshots", removes="a snapshot holds the owners", profile=PROFILE)
def _owners_lost_in_snapshots(stack: ExitStack) -> None:
    skip_sections(stack, "owners")

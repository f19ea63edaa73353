"""Planted bugs in the rules for stopping workers and for repeated submissions."""

from __future__ import annotations

import dataclasses
from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap_command
from quorate.cluster.state_machine.scheduling.commands import Drain
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.submitting import same_id
from tests.workloads.deployments.clients import COMPARED, IGNORED

PROFILE = "deployments"


def _treat_all_drains_alike(stack: ExitStack, *, is_stopping: bool) -> None:
    def drain(original: Any, state: State, command: Drain) -> Any:
        return original(state, dataclasses.replace(command, is_stopping=is_stopping))

    wrap_command(stack, Drain, drain)


@planted("stops-blamed", removes="no task is blamed for a stopping worker", profile=PROFILE)
def _stops_blamed(stack: ExitStack) -> None:
    _treat_all_drains_alike(stack, is_stopping=False)


@planted("all-drains-excused", removes="a loss during any other drain counts", profile=PROFILE)
def _all_drains_excused(stack: ExitStack) -> None:
    _treat_all_drains_alike(stack, is_stopping=True)


@planted("implicit-options-compared", removes=IGNORED, profile=PROFILE)
def _implicit_options_compared(stack: ExitStack) -> None:
    replace(stack, same_id, "_ignored", constant([]))


@planted("marked-submissions-all-equal", removes=COMPARED, profile=PROFILE)
def _marked_submissions_all_equal(stack: ExitStack) -> None:
    replace(stack, same_id, "_difference", constant(None))

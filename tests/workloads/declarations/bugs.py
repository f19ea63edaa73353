"""Planted bugs in the turns in which workers apply their declarations."""

from __future__ import annotations

from contextlib import ExitStack

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.state_machine.owners import disowning, in_force
from quorate.cluster.state_machine.schedules import changes as schedules

PROFILE = "declaring"


@planted("gone-workers-apply", removes="a worker that has gone changes nothing", profile=PROFILE)
def _gone_workers_apply(stack: ExitStack) -> None:
    for module in (schedules, disowning):
        replace(stack, module, "fenced", constant(None))


@planted("rivals-overlooked", removes="one version at a time is in force", profile=PROFILE)
def _rivals_overlooked(stack: ExitStack) -> None:
    replace(stack, in_force, "_rivals", constant([]))

"""Planted bugs in the size limits of blocks, entries and snapshots, and in failed upkeep."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.replication import upkeep_failures
from quorate.cluster.replication.upkeep_failures import UpkeepFailures
from quorate.cluster.state_machine.archive import damage
from quorate.cluster.state_machine.archive.records import NEVER
from quorate.cluster.state_machine.archiving import sealing
from quorate.cluster.state_machine.operations import archived_tasks
from quorate.cluster.state_machine.tasks import part

_PROFILE = "largest"
_FULL = "largest-full"


@planted("blocks-by-estimate", removes="a block ends at its encoded size", profile=_PROFILE)
def _blocks_by_estimate(stack: ExitStack) -> None:
    replace(stack, sealing, "BLOCK_PARTS", lambda _original: NEVER)


@planted("actions-by-estimate", removes="a bulk action counts its rows", profile=_PROFILE)
def _actions_by_estimate(stack: ExitStack) -> None:
    replace(stack, archived_tasks, "_carried_bytes", constant(0))


@planted("specs-not-counted", removes="a snapshot's sections count specs", profile=_PROFILE)
def _specs_not_counted(stack: ExitStack) -> None:
    replace(stack, part, "packed_size", constant(0))


@planted("sealing-never-rests", removes="rows outgrow their tasks slowly", profile=_FULL)
def _sealing_never_rests(stack: ExitStack) -> None:
    replace(stack, sealing, "_pause", constant(None))


@planted("all-taken-for-damaged", removes="only damaged tasks match the filter", profile=_PROFILE)
def _all_taken_for_damaged(stack: ExitStack) -> None:
    replace(stack, damage, "is_damaged", constant(value=True))


@planted("upkeep-error-is-fatal", removes="failed upkeep does not stop a node", profile=_PROFILE)
def _upkeep_error_is_fatal(stack: ExitStack) -> None:
    def note(_self: UpkeepFailures, _work: str, error: Exception) -> Any:
        raise error

    replace(stack, UpkeepFailures, "note", lambda _original: note)


@planted("upkeep-given-up", removes="failed upkeep is tried again", profile=_PROFILE)
def _upkeep_given_up(stack: ExitStack) -> None:
    replace(stack, upkeep_failures, "FIRST_PAUSE_SECONDS", lambda _original: float("inf"))

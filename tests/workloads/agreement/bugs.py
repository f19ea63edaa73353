"""Planted bugs in the comparison of the nodes' states, and in the repair of a diverged node."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster.agreement.marks import Marks
from quorate.cluster.agreement.verdicts import Comparison, Verdict
from quorate.cluster.agreement.watchdog import Watchdog
from quorate.cluster.raft.engine import Engine

_PROFILE = "corrupted"


@planted("hashes-never-compared", removes="a diverged node leaves the service", profile=_PROFILE)
def _hashes_never_compared(stack: ExitStack) -> None:
    replace(stack, Verdict, "against", constant(None))


@planted("states-never-compared", removes="the whole states are compared too", profile=_PROFILE)
def _states_never_compared(stack: ExitStack) -> None:
    replace(stack, Marks, "_begin_digest", constant(None))


@planted("any-node-outvotes", removes="only a majority outvotes a node", profile=_PROFILE)
def _any_node_outvotes(stack: ExitStack) -> None:
    def outvotes(self: Comparison, node_id: str) -> bool:
        return bool(self.majority) and node_id in self.values and len(set(self.values.values())) > 1

    replace(stack, Comparison, "outvotes", lambda _original: outvotes)


@planted("unfit-leader-stays", removes="a leader that is out of service leaves", profile=_PROFILE)
def _unfit_leader_stays(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        return lambda self, peer: not self.is_out and original(self, peer)

    replace(stack, Engine, "hand_over", make)


@planted("raising-entry-skipped", removes="a node halts at an entry that raises", profile=_PROFILE)
def _raising_entry_skipped(stack: ExitStack) -> None:
    replace(stack, Watchdog, "halt", constant(None))


@planted("never-healed", removes="the leader heals a node that is out", profile=_PROFILE)
def _never_healed(stack: ExitStack) -> None:
    replace(stack, Watchdog, "_send_snapshot", constant(None))

"""The checkers: pure functions that each test the record of a run against one guarantee."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import NamedTuple

from quorate.chaos.checkers import leases, nodes, serving, tasks, workflows
from quorate.chaos.checkers.evidence import Evidence
from quorate.chaos.checkers.linearizable import linearizable
from quorate.chaos.checkers.verdicts import Verdict
from quorate.chaos.checkers.witness import witness

__all__ = ["CHECKERS", "WORKFLOW_PROMISES", "Checker", "Evidence", "Verdict", "check"]


class Checker(NamedTuple):
    """A named checker. The docstring of its `check` function states the guarantee it tests."""

    name: str
    check: Callable[[Evidence], Verdict]

    @property
    def promise(self) -> str:
        """The guarantee that this checker tests, in one sentence."""
        return (self.check.__doc__ or "").partition("\n\n")[0]


_WORKFLOW_CHECKERS = (
    Checker("saved steps", workflows.saved_steps),
    Checker("stable steps", workflows.stable_steps),
    Checker("children and signals", workflows.children_and_signals),
    Checker("wake-up", workflows.wake_up),
    Checker("notifications", workflows.notifications),
)
WORKFLOW_PROMISES = tuple(checker.name for checker in _WORKFLOW_CHECKERS)
CHECKERS = (
    Checker("not vacuous", serving.not_vacuous),
    Checker("witness", witness),
    Checker("linearizable", linearizable),
    Checker("total queue", tasks.total_queue),
    Checker("complete once", tasks.complete_once),
    Checker("fence", leases.fence),
    Checker("lease", leases.lease),
    Checker("transitions", tasks.transitions),
    Checker("conservation", tasks.conservation),
    Checker("order and priority", leases.order),
    Checker("monotonic", tasks.monotonic),
    Checker("idempotent", tasks.idempotent),
    Checker("replicas", nodes.replicas),
    Checker("raft", nodes.raft),
    Checker("liveness", serving.liveness),
    *_WORKFLOW_CHECKERS,
)


def check(evidence: Evidence) -> Mapping[str, Verdict]:
    """Return the verdict of every checker on a run, by the checker's name."""
    return {checker.name: checker.check(evidence) for checker in CHECKERS}

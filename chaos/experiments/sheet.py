"""The definition of an experiment: its question, its steps and the checkers that must pass."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from quorate.chaos.checkers import CHECKERS, WORKFLOW_PROMISES
from quorate.chaos.lab.lab import Lab
from quorate.chaos.lab.setting import USUAL, Setting

# The checkers that an experiment must pass by default. "witness" needs the nodes' logs, which a run
# on real processes does not read. Only some experiments repeat requests or run workflows.
PROMISES = tuple(
    checker.name
    for checker in CHECKERS
    if checker.name not in ("witness", "idempotent", *WORKFLOW_PROMISES)
)
# These checkers need every event. The last ones before a stop may not have reached the lab, and a
# restored cluster does not have them.
_NEED_ALL_EVENTS = ("fence", "lease", "transitions", "conservation", "order and priority")
PROMISES_OF_RESTORES = tuple(name for name in PROMISES if name not in _NEED_ALL_EVENTS)


class Sheet(NamedTuple):
    """One experiment. `method` injects faults and undoes them; the checkers run after it."""

    name: str
    question: str
    prediction: str  # What the learner is asked to predict before the run.
    explanation: str  # Why the run ends as it does.
    method: Callable[[Lab], Awaitable[None]]
    broken: Setting  # The setting for `--break`, with which the experiment must fail.
    why_broken: str
    setting: Setting = USUAL
    promises: tuple[str, ...] = PROMISES
    # A short reason for the result, such as "the other nodes elected a new leader". Reports add a
    # capital letter and a full stop, and show it beside the verdict.
    reason: str = ""
    reason_broken: str = ""

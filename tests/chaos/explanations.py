"""Explains the verdict of a run on real processes, for the message of a failed assertion.

Such a run cannot be replayed, so the message must hold the cause. It is a string, because pytest
shortens every other value.
"""

from __future__ import annotations

from collections.abc import Iterable

from quorate.chaos.checkers.verdicts import Status
from quorate.chaos.lab.runner import Outcome
from quorate.chaos.soak.runner import SoakResult


def explain(run: Outcome | SoakResult, promises: Iterable[str]) -> str:
    """The promises that did not hold, with their counterexamples; unmet expectations; the story."""
    lines = [f"the run's verdict is {run.status.word}"]
    for name in promises:
        verdict = run.verdicts[name]
        if verdict.status is not Status.HELD:
            lines.append(f"{verdict.status.word}: {name}: {verdict.why}")
            lines += (f"  {each}" for each in verdict.witness)
    unmet = (each for each in run.expectations if not each.is_met)
    lines += (f"expected: {each.expected}; seen: {each.observed}" for each in unmet)
    lines += (f"{told.at:+8.2f} s  {told.text}" for told in run.story if not told.is_detail)
    return "\n".join(lines)

"""The findings of a run, most important first: lost and duplicated tasks, then the rest."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from quorate.chaos.checkers.verdicts import Status, Verdict
from quorate.chaos.lab.cluster import Expectation

# The checkers that detect lost or duplicated tasks. Their findings are reported first.
TASK_CHECKERS = ("total queue", "complete once", "idempotent")


def task_findings(promises: Sequence[str], verdicts: Mapping[str, Verdict]) -> list[str]:
    """List the findings about lost or duplicated tasks, including inconclusive checks."""
    return [
        verdicts[name].why
        for status in (Status.BROKEN, Status.INCONCLUSIVE)
        for name in TASK_CHECKERS
        if name in promises and verdicts[name].status is status
    ]


def other_findings(
    promises: Sequence[str], verdicts: Mapping[str, Verdict], expectations: Sequence[Expectation]
) -> list[str]:
    """List the findings that `task_findings` does not cover.

    Broken promises come first, then unmet expectations, then inconclusive promises. If tasks were
    lost or done twice, that is probably also why the other checks failed, so those checks are only
    listed by name.
    """
    broken = [name for name in promises if verdicts[name].status is Status.BROKEN]
    others = [name for name in broken if name not in TASK_CHECKERS]
    if broken == others:  # No task was lost or done twice.
        findings = [f"{name}: {verdicts[name].why}" for name in others]
    else:
        findings = [f"also broken: {', '.join(others)}"] if others else []
    findings += [
        f"expected: {expectation.expected}; but seen: {expectation.observed}"
        for expectation in expectations
        if not expectation.is_met
    ]
    return findings + [
        f"inconclusive: {name} ({verdicts[name].why})"
        for name in promises
        if verdicts[name].status is Status.INCONCLUSIVE and name not in TASK_CHECKERS
    ]

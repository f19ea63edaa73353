"""The findings of a run, most important first: lost and duplicated tasks, then the rest."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from quorate.chaos.checkers.verdicts import Status, Verdict
from quorate.chaos.lab.cluster import Expectation

# The checkers that detect lost or duplicated tasks. Their findings are reported first.
WORK = ("total queue", "complete once", "idempotent")


def about_tasks(promises: Sequence[str], verdicts: Mapping[str, Verdict]) -> list[str]:
    """List the findings about lost or duplicated tasks, including inconclusive checks."""
    return [
        verdicts[name].why
        for status in (Status.BROKEN, Status.INCONCLUSIVE)
        for name in WORK
        if name in promises and verdicts[name].status is status
    ]


def about_the_rest(
    promises: Sequence[str], verdicts: Mapping[str, Verdict], expectations: Sequence[Expectation]
) -> list[str]:
    """List the findings that `about_tasks` does not cover.

    Broken promises come first, then unmet expectations, then inconclusive promises. If tasks were
    lost or done twice, that is probably also why the other checks failed, so those checks are only
    listed by name.
    """
    broken = [name for name in promises if verdicts[name].status is Status.BROKEN]
    others = [name for name in broken if name not in WORK]
    if broken == others:
        found = [f"{name}: {verdicts[name].why}" for name in others]
    else:
        found = [f"also broken: {', '.join(others)}"] if others else []
    found += [
        f"expected: {each.expected}; but seen: {each.observed}"
        for each in expectations
        if not each.is_met
    ]
    return found + [
        f"inconclusive: {name} ({verdicts[name].why})"
        for name in promises
        if verdicts[name].status is Status.INCONCLUSIVE and name not in WORK
    ]

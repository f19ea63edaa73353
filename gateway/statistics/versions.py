"""Compares how a task type runs under two versions of the user's code."""

from __future__ import annotations

from collections.abc import Mapping
from math import sqrt

from quorate.cluster.state_machine.statistics.figures import Figures, bucket_of, percentile_ms
from quorate.gateway.statistics.window import Window
from quorate.protocol import types

ATTEMPTS_MIN = 10  # With fewer attempts of either version, there is no verdict.
# A difference counts only if it is at least this large, and too large for chance.
RATIO_MIN = 1.25
DIFFERENCE_MS_MIN = 100  # A run includes its messages, which a busy host delays by less.
FAILURE_RATE_MIN = 0.01
STANDARD_ERRORS = 3
IN_USE_MS = 300_000  # A version is in use if it ran this shortly before the type's last attempt.


def newest_first(versions: Mapping[str, Figures]) -> list[str]:
    """The versions that have run. After a rollback, the old version becomes the newest again."""
    ran = {name: row for name, row in versions.items() if row.attempts}
    recent_ms = max((row.last_ms for row in ran.values()), default=0) - IN_USE_MS
    # The `min` makes all versions in use tie, so that the one that appeared last comes first.
    return sorted(ran, key=lambda name: (-min(ran[name].last_ms, recent_ms), -ran[name].first_ms))


def change_of(versions: Mapping[str, Figures], window: Window) -> types.VersionChange | None:
    """Compare the newest version with the one before it; None unless two have run."""
    names = newest_first(versions)
    if len(names) < 2:
        return None
    new, old = versions[names[0]], versions[names[1]]
    return {
        "code_version": names[0] or None,
        "previous_version": names[1] or None,
        "since": window.format_time(new.first_ms),
        "run_median_ratio": _ratio(new, old, 50),
        "run_p95_ratio": _ratio(new, old, 95),
        "failure_rate_difference": round(_more_failures(new, old), 4),
        "verdict": verdict_of(new, old),
    }


def verdict_of(new: Figures, old: Figures) -> types.Verdict:
    """The most important difference between the attempts of two versions."""
    if min(new.attempts, old.attempts) < ATTEMPTS_MIN:
        return "too_few_runs"
    if _more_failures(new, old) >= FAILURE_RATE_MIN and _is_more_often(
        new.failed_attempts, new.attempts, old.failed_attempts, old.attempts
    ):
        return "failing"
    if _is_slower(new, old, 50) or _is_slower(new, old, 95):
        return "slower"
    return "faster" if _is_slower(old, new, 50) else "same"


def _is_slower(one: Figures, other: Figures, percent: int) -> bool:
    """Whether the percentile is clearly higher, and more runs are above the middle of the two."""
    high_ms, low_ms = percentile_ms(one.ran, percent), percentile_ms(other.ran, percent)
    if high_ms < max(low_ms * RATIO_MIN, low_ms + DIFFERENCE_MS_MIN):
        return False
    middle = (bucket_of(high_ms) + bucket_of(low_ms)) // 2

    def slow_runs(row: Figures) -> int:
        return sum(count for bucket, count in row.ran.items() if bucket > middle)

    return _is_more_often(slow_runs(one), one.attempts, slow_runs(other), other.attempts)


def _is_more_often(hits: int, count: int, other_hits: int, other_count: int) -> bool:
    """The two-proportion z-test, with Yates's correction for small numbers."""
    share = (hits + other_hits) / (count + other_count)
    scale = 1 / count + 1 / other_count
    difference = hits / count - other_hits / other_count - scale / 2
    return hits > 1 and difference > STANDARD_ERRORS * sqrt(share * (1 - share) * scale)


def _more_failures(new: Figures, old: Figures) -> float:
    return new.failed_attempts / new.attempts - old.failed_attempts / old.attempts


def _ratio(new: Figures, old: Figures, percent: int) -> float:
    new_ms, old_ms = (max(1, percentile_ms(row.ran, percent)) for row in (new, old))
    return round(new_ms / old_ms, 3)

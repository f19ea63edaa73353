"""A histogram that can count many millions of durations.

Sorting all durations from a ten-minute run would take seconds. The load generator runs inside the
node, so the sort would block the node and make its followers elect another leader.
"""

from __future__ import annotations

import math
from collections import Counter

# A duration's bucket is its natural logarithm times this number, rounded. Durations are therefore
# accurate to about 0.1 %.
BUCKETS_PER_E = 1_000


class Waits:
    """Counts durations in logarithmic buckets."""

    def __init__(self) -> None:
        self.count = 0
        self._buckets: Counter[int] = Counter()

    def add(self, seconds: float) -> None:
        """Count one duration."""
        self.count += 1
        self._buckets[round(math.log(max(seconds, 1e-9)) * BUCKETS_PER_E)] += 1

    def percentile_ms(self, percent: float) -> float | None:
        """The duration that *percent* of all durations do not exceed; None if there are none."""
        passed = 0
        for bucket in sorted(self._buckets):
            passed += self._buckets[bucket]
            if passed >= self.count * percent / 100:
                return math.exp(bucket / BUCKETS_PER_E) * 1e3
        return None

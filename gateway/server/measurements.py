"""The gateway's own measurements, for `/metrics`. The memory that they take is bounded."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict

from quorate.cluster.histogram import Distribution

NO_ROUTE = "_none"  # The label for requests that match no route.
# The label for all values without a label of their own. It cannot clash with a real name, because
# names never begin with `_`.
OTHER = "_other"
LAG_EVERY_SECONDS = 0.5
# These counters exist from the start, because Prometheus sees no increase in a new series.
_ALERTED_PROBLEMS = (
    "overloaded",
    "connections_full",
    "queue_full",
    "cluster_full",
    "idempotency_full",
)


class Measures:
    """One gateway's measurements since it started."""

    def __init__(self) -> None:
        self.requests: dict[tuple[str, str, int], Distribution] = defaultdict(Distribution)
        # The calls over `/connect`, successful or not, by name.
        self.calls: dict[str, Distribution] = defaultdict(Distribution)
        self.problems: Counter[str] = Counter(dict.fromkeys(_ALERTED_PROBLEMS, 0))
        self.commit_seconds = Distribution()
        self.lag_seconds = Distribution()
        self.output_values = self.output_values_dropped = self.output_readers = 0

    def request(self, method: str, route: str, status: int, seconds: float) -> None:
        """Record an HTTP response. *route* is a path template, such as `/tasks/{id}`."""
        self.requests[_method_label(method), route, status].add(seconds)

    def problem(self, code: str) -> None:
        """Count an error response that was sent over HTTP or a WebSocket."""
        self.problems[code] += 1

    async def measure_lag(self) -> None:
        """Record, until cancelled, how late the event loop runs a timer."""
        loop = asyncio.get_running_loop()
        while True:
            due = loop.time() + LAG_EVERY_SECONDS
            await asyncio.sleep(LAG_EVERY_SECONDS)
            self.lag_seconds.add(max(0.0, loop.time() - due))


def _method_label(method: str) -> str:
    """Return *method*, or `OTHER` if it is unusual, so that clients cannot create new labels."""
    return method if method in ("GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS") else OTHER

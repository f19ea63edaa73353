"""The settings of queues and limits."""

from __future__ import annotations

from typing import Any, NamedTuple


class Rate(NamedTuple):
    """A rate limit of *count* task starts per period, spaced `period_ms / count` ms apart.

    After an idle period, up to *burst* tasks may start at once.
    """

    count: int  # type: ignore[assignment]  # It hides tuple.count.
    period_ms: int
    burst: int = 1


class LimitSettings(NamedTuple):
    """The settings of a limit, which apply to all tasks that use it. None means unlimited."""

    concurrency: int | None = None  # How many units all running tasks may use in total.
    rate: Rate | None = None
    per_tenant: bool = False  # Whether each tenant has a separate limit.

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> LimitSettings:
        """Build the settings from unpacked *values*."""
        concurrency, rate, *others = values
        return cls(concurrency, None if rate is None else Rate(*rate), *others)


class QueueSettings(NamedTuple):
    """The settings of a queue. None means unlimited."""

    max_concurrency: int | None = None  # How many tasks of the queue may run at a time.
    rate: Rate | None = None
    max_length: int | None = None  # How many tasks may wait. Further tasks are refused.
    # The queue's weight in fair scheduling. A worker that serves several queues takes tasks from
    # them in proportion to their weights.
    weight: int = 1
    tenant_concurrency: int | None = None  # How many tasks of each tenant may run.
    tenant_rate: Rate | None = None
    # Sorted by tenant. Unlisted tenants have weight 1.
    tenant_weights: tuple[tuple[str, int], ...] = ()

    @property
    def is_held(self) -> bool:
        """Whether the queue waits for the settings that a worker declares. No user can set 0."""
        return self.max_concurrency == 0

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> QueueSettings:
        """Build the settings from unpacked *values*."""
        settings = cls(*values)
        rate, tenant_rate = settings.rate, settings.tenant_rate
        return settings._replace(
            rate=None if rate is None else Rate(*rate),
            tenant_rate=None if tenant_rate is None else Rate(*tenant_rate),
        )


NO_SETTINGS = QueueSettings()
HELD = QueueSettings(max_concurrency=0)

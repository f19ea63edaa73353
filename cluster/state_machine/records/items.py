"""What the cluster knows about an *item*: a task that runs in a batch. Plain data."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from quorate.base.values.constants import BATCH_SIZE_MAX


class Item(NamedTuple):
    """An unfinished task's newest batch, and the conditions for its next one."""

    # The leases of a batch have consecutive tokens. The first of them identifies the batch.
    first_token: int = 0
    size: int = 0
    failures: int = 0  # How many of the task's batches have failed as a whole.
    size_max: int = BATCH_SIZE_MAX  # Half the size of the last batch that failed.
    has_gathered: bool = False  # Whether it has waited for others since its last batch.
    until_ms: int | None = None  # While it waits for other items: the wall time when it stops.
    is_per_tenant: bool = False  # Whether it waits for items of its own tenant.
    is_ending: bool = False  # Whether the worker has begun to report the outcomes of the batch.


NEW_ITEM: Final = Item()


def item_of_values(values: tuple[Any, ...] | None) -> Item | None:
    """Build the record from unpacked *values*."""
    return None if values is None else Item(*values)

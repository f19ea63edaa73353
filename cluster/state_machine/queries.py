"""What all queries have in common.

Each query is a frozen dataclass, whose type parameter is the type of its result. A decorator on its
handler registers it (`registry.py`). A feature keeps the queries for its own records in its folder.
Those that look across features are in `read_only/`.

Queries never change the state. Results are frozen copies. A query for a list examines a limited
number of records and returns a cursor for the next page.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import ClassVar, Generic, TypeVar

A_co = TypeVar("A_co", covariant=True)
# Whether the reader may see the queue with this name. A list leaves out all other queues.
Sees = Callable[[str], bool]

EXAMINED_MAX = 5_000  # How many records one query may examine, whether they match or not.
# A list ends with the record that takes its stored bodies beyond this size. No response is larger.
READ_BYTES_MAX = 7 << 20


@dataclass(frozen=True, slots=True)
class Query(Generic[A_co]):
    """A question about the state; A_co is the type of its result."""

    # Whether a body that no node has is passed as empty, so that it does not hide all other tasks.
    skips_lost_bodies: ClassVar[bool] = False

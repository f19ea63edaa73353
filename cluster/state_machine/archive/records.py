"""What the state keeps of the archive: a summary of each block, and the indexes.

The *archive* has the ended tasks and the idempotency keys that have left the memory. A *block* is a
stored body with a few hundred of them, each as a *row*.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from operator import attrgetter
from typing import Any, Final, NamedTuple

from quorate.base.values.payloads import Stored
from quorate.cluster.state_machine.archive.index import Index
from quorate.cluster.state_machine.model import FAILED, TaskStatus
from quorate.cluster.state_machine.packing import Manifest
from quorate.cluster.state_machine.sorted_records import Ordered

NEVER: Final = 1 << 62
# Section numbers: one for idempotency keys, and one for dead letters. Each higher section has
# other ended tasks with a similar retention.
KEYS: Final = 0
DEAD: Final = 1
KEPT: Final = 23  # The section of the retention `NEVER`: children that are kept without an end.

_BLOCK_BYTES: Final = 1_300
_ITEM_BYTES: Final = 100  # Of a class of tasks, a page of the listing or a range in a summary.
_by_number: Final = attrgetter("number")


def section_of_retention(retention_ms: int) -> int:
    """The retentions in each section are four times those in the last."""
    # The retention is measured in units of 2**20 ms (17 minutes). Two bits are a factor of four.
    return DEAD + 1 + (retention_ms >> 20).bit_length() // 2


class ArchiveSettings(NamedTuple):
    """When tasks leave the memory, and in which units. Only tests change these."""

    block_rows: int = 512  # With 0, nothing is archived.
    after_ms: int = 300_000  # How long an ended task or a key stays in memory, if it fits there.
    rewrite_ms: int = 600_000  # How long a removed row may stay in its block.
    buckets: int = 512
    page_postings: int = 2_048

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> ArchiveSettings:
        """Build the settings from unpacked *values*."""
        return cls(*values)


DEFAULT_SETTINGS: Final = ArchiveSettings()


class TaskClass(NamedTuple):
    """The fields by which archived tasks are counted."""

    queue: str
    type: str
    status: TaskStatus
    is_child: bool

    @property
    def is_dead(self) -> bool:
        """Whether these tasks are dead letters."""
        return self.status is FAILED and not self.is_child


class Found(NamedTuple):
    """What a node has read in the archive about one id or key, for a command that needs it."""

    name: str
    newest_block: int  # Later blocks were not searched.
    rows: tuple[tuple[int, int, bytes], ...]  # The block, position and content of each.

    @classmethod
    def of_plain(cls, values: tuple[Any, ...]) -> Found:
        """Build the record from unpacked *values*."""
        return cls(*values)


@dataclass(slots=True, eq=False)
class Block:
    """The summary of a block. Its spans are not narrowed by removals. Times are wall time."""

    number: int
    section: int
    body: Stored
    manifest: Manifest | None  # The bodies to which the rows refer.
    sizes: dict[str, int]  # The bytes on disk by queue, as of the last rewrite.
    count: int  # How many rows are left.
    classes: dict[TaskClass, int]
    created: tuple[int, int]  # A span: the lowest and the highest value, like the next two.
    finished: tuple[int, int] = (0, 0)
    sort_keys: tuple[int, int] = (0, 0)
    pages: tuple[int, ...] = ()  # The pages of the listing to which its tasks belong.
    expires_ms: int = NEVER  # No task's retention ends earlier.
    rewrite_ms: int = NEVER  # Set while the body still has rows that are gone.
    gone: int = 0  # A bit for each position whose row is gone.

    def has(self, position: int) -> bool:
        """Whether the row at *position* is still in the archive."""
        return not self.gone >> position & 1

    @property
    def due(self) -> tuple[int, int]:
        """When the leader must next read the block, and its number."""
        return min(self.expires_ms, self.rewrite_ms), self.number

    @property
    def memory(self) -> int:
        """The size of this summary."""
        ranges = 0 if self.manifest is None else 3 + len(self.manifest.ranges)
        return _BLOCK_BYTES + _ITEM_BYTES * (len(self.classes) + len(self.pages) + ranges)


class ArchiveSection:
    """Blocks that are kept for a similar time. They share indexes, whose pages expire with them."""

    __slots__ = ("blocks", "dated_ids", "names", "terms")

    def __init__(self, buckets: int) -> None:
        self.blocks: Ordered[Block] = Ordered(_by_number)
        # A new UUIDv7 is higher than those in all pages, so these need no filters.
        self.dated_ids = Index(buckets, has_filters=False)
        self.names = Index(buckets, has_filters=True)  # Other ids, and idempotency keys.
        self.terms = Index(buckets, has_filters=False)  # What searches ask for.

    @property
    def indexes(self) -> tuple[Index, Index, Index]:
        """All indexes."""
        return self.dated_ids, self.names, self.terms

    def has_any(self, first: int, last: int) -> bool:
        """Whether a block with a number from *first* to *last* is left."""
        block = next(self.blocks.after(first - 1), None)
        return block is not None and block.number <= last


class PageBlocks(NamedTuple):
    """The blocks with tasks of one page of the listing (`task_index.py`)."""

    number: int
    blocks: list[Block]


class Staged:
    """The tasks that are selected for the next block of a section. They are still in memory."""

    __slots__ = ("size", "sort_keys")

    def __init__(self) -> None:
        self.sort_keys: dict[str, int] = {}  # By id. A retried task has another one.
        self.size = 0


class Archive:
    """The summaries, and what is derived from them. `archive/summaries.py` changes them."""

    def __init__(self) -> None:
        self.settings = DEFAULT_SETTINGS
        self.newest_block = 0
        self.highest_dated_id = ""
        self.paused_until_ms = 0  # Nothing is sealed before this wall time: see `sealing._pause`.
        self.sections: dict[int, ArchiveSection] = {}
        self.staged: dict[int, Staged] = {}
        # Up to which sort key the other ended tasks, and the dead letters, were staged.
        self.cursors = [0, 0]
        # The id and the status of each schedule's last task, if that is archived.
        self.last_runs: dict[str, tuple[str, TaskStatus]] = {}
        # The dependencies that the leader must look up, by the id of a task and its step's name.
        # Each is listed twice, because results are copied before failures (True).
        self.awaited: dict[tuple[str, str, bool], str] = {}

        self.looked_up: dict[str, Found] = {}  # The rows that the current command carries, by name.
        self.blocks: dict[int, Block] = {}
        self.due: Ordered[Block] = Ordered(attrgetter("due"))
        self.dead: Ordered[Block] = Ordered(attrgetter("sort_keys"))
        self.to_rewrite: dict[int, Block] = {}
        self.by_page: dict[int, PageBlocks] = {}
        self.pages: Ordered[PageBlocks] = Ordered(_by_number)
        self.classes: dict[TaskClass, int] = {}
        # The bytes on disk that may be evicted, by (is dead letter, queue).
        self.sizes: dict[tuple[bool, str], int] = {}
        self.tasks = self.keys = 0
        self.task_memory = self.key_memory = 0  # Both are part of `State.bytes_used`.
        self.task_bytes = self.key_bytes = 0  # On disk.

    def task_classes(self) -> list[TaskClass]:
        """The class of each archived task. Use this only to check invariants."""
        return list(Counter(self.classes).elements())

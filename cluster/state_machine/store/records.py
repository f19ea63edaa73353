"""The records of the store, with their indexes and sizes. The folder `store/` has the rules."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from operator import attrgetter
from typing import Final, NamedTuple

from quorate.base.values import payloads
from quorate.base.values.payloads import Body
from quorate.cluster.state_machine.records import sizes
from quorate.cluster.state_machine.sorted_records import Ordered

MISSING: Final = 0  # The version of a key that does not exist.
ITEM_BYTES: Final = 230
BUCKET_BYTES: Final = 500  # With its name.
RECEIPT_BYTES: Final = 200

by_key: Final = attrgetter("key")
by_name: Final = attrgetter("name")
by_version: Final = attrgetter("version")
by_expiry: Final = attrgetter("expires_ms", "version")


@dataclass(slots=True, eq=False)
class Item:
    """A key with its value. It never changes: a put replaces it."""

    bucket: str
    key: str
    payload: Body
    content_type: str
    version: int
    expires_ms: int | None  # Wall time.
    is_evictable: bool
    is_final: bool

    @property
    def memory_bytes(self) -> int:
        """What it adds to `State.bytes_used`."""
        return key_bytes(self.key) + sizes.blob_bytes(self.payload)


@dataclass(slots=True, eq=False)
class BucketRecord:
    """A bucket. It exists while it has items."""

    name: str
    items: Ordered[Item]
    count: int = 0
    size: int = 0  # Of the values.


@dataclass(slots=True)
class Totals:
    """The number of some items, their memory, and the size of their stored bodies."""

    count: int = 0
    memory: int = 0
    stored: int = 0


class Receipt(NamedTuple):
    """The reply to a write."""

    version: int  # Of the value that was stored or deleted; `MISSING` if there is none.
    keys: int  # How many the bucket had afterwards.


class Store:
    """All buckets, and the receipts of recent writes."""

    def __init__(self) -> None:
        self.buckets: Ordered[BucketRecord] = Ordered(by_name)
        self.expiring: Ordered[Item] = Ordered(by_expiry)
        self.eviction_order: Ordered[Item] = Ordered(by_version)
        self.kept = Totals()
        self.evictable = Totals()
        # By the cluster time at which they are dropped, in ascending order, and then by write.
        self.receipts: dict[int, dict[bytes, Receipt]] = {}

    def __iter__(self) -> Iterator[Item]:
        for bucket in self.buckets:
            yield from bucket.items

    def find(self, bucket: str, key: str) -> Item | None:
        """The item, if it exists."""
        found = self.buckets.get(bucket)
        return None if found is None else found.items.get(key)

    def count(self, bucket: str) -> int:
        """How many keys the bucket has."""
        found = self.buckets.get(bucket)
        return 0 if found is None else found.count

    def add(self, item: Item) -> int:
        """Add an item whose key is not in use. Return the memory that this takes."""
        bucket = self.buckets.get(item.bucket)
        if bucket is None:
            bucket = BucketRecord(item.bucket, Ordered(by_key))
            self.buckets.add(bucket)
        item.bucket = bucket.name  # All items share one string.
        for index in self._indexes(bucket, item):
            index.add(item)
        return self._count(bucket, item, 1) + (BUCKET_BYTES if bucket.count == 1 else 0)

    def remove(self, item: Item) -> int:
        """Remove an item. Return the memory that this frees."""
        bucket = self.buckets.get(item.bucket)
        assert bucket is not None
        for index in self._indexes(bucket, item):
            index.remove(item)
        memory = self._count(bucket, item, -1)
        if bucket.count:
            return memory
        self.buckets.remove(bucket)
        return memory + BUCKET_BYTES

    def _indexes(self, bucket: BucketRecord, item: Item) -> Iterator[Ordered[Item]]:
        yield bucket.items
        if item.expires_ms is not None:
            yield self.expiring
        if item.is_evictable:
            yield self.eviction_order

    def _count(self, bucket: BucketRecord, item: Item, sign: int) -> int:
        memory = item.memory_bytes
        bucket.count += sign
        bucket.size += sign * payloads.size_of(item.payload)
        totals = self.evictable if item.is_evictable else self.kept
        totals.count += sign
        totals.memory += sign * memory
        totals.stored += sign * payloads.stored_size(item.payload)
        return memory


def key_bytes(key: str) -> int:
    """The memory of an item without its value."""
    return ITEM_BYTES + sizes.text_bytes(key)


def version_of(item: Item | None) -> int:
    """The version of a key that may not exist."""
    return MISSING if item is None else item.version

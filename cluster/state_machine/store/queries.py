"""The queries of the store."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import takewhile
from typing import Final, NamedTuple

from quorate.base.values import payloads
from quorate.cluster.state_machine import calendar
from quorate.cluster.state_machine.paging import page_of
from quorate.cluster.state_machine.queries import Query, Sees
from quorate.cluster.state_machine.registry import answers
from quorate.cluster.state_machine.scope import Hides, no_queue, of_bucket
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.store.records import MISSING, Item, Store, by_name, version_of

PAGE_BYTES: Final = 4 << 20  # A page ends with the value that takes it to this size.


class KeyView(NamedTuple):
    """A key, which need not exist."""

    key: str
    version: int = MISSING
    payload: bytes | None = None  # None if the key is missing, or the value was not asked for.
    content_type: str | None = None
    size: int = 0
    expires_at_ms: int | None = None  # Calendar time.
    is_evictable: bool = False
    is_final: bool = False


class KeyPage(NamedTuple):
    """Some keys of a bucket."""

    views: tuple[KeyView, ...]
    keys: int  # How many the bucket has.
    has_more: bool


@dataclass(frozen=True, slots=True)
class ReadKeys(Query[KeyPage]):
    """The keys that do not have the versions that the reader knows. None matches no version."""

    bucket: str
    known: tuple[tuple[str, int | None], ...]


@dataclass(frozen=True, slots=True)
class ListKeys(Query[KeyPage]):
    """The keys with a prefix that follow *cursor*, in order."""

    bucket: str
    limit: int
    cursor: str | None = None
    prefix: str = ""
    with_values: bool = True


class BucketView(NamedTuple):
    """A bucket, with the number of its keys and the size of its values."""

    name: str
    keys: int
    size: int


class BucketPage(NamedTuple):
    """Some buckets, and the cursor of the next ones."""

    buckets: tuple[BucketView, ...]
    next: str | None


@dataclass(frozen=True, slots=True)
class ListBuckets(Query[BucketPage]):
    """The buckets that follow *cursor*, by name."""

    limit: int
    cursor: str | None = None
    sees: Sees | None = None


@answers(ReadKeys, scope=of_bucket, hides=Hides.NOTHING)
def read_keys(state: State, query: ReadKeys) -> KeyPage:
    """Read several keys from one state."""
    store = state.of(Store)
    found = ((key, store.find(query.bucket, key), known) for key, known in query.known)
    changed = (item or key for key, item, known in found if version_of(item) != known)
    return _page(state, query.bucket, changed, len(query.known), with_values=True)


@answers(ListKeys, scope=of_bucket, hides=Hides.NOTHING)
def list_keys(state: State, query: ListKeys) -> KeyPage:
    """Read a page of a bucket."""
    items = takewhile(lambda item: item.key.startswith(query.prefix), _following(state, query))
    return _page(state, query.bucket, items, query.limit, with_values=query.with_values)


@answers(ListBuckets, scope=no_queue, hides=Hides.RECORDS | Hides.CURSORS)
def list_buckets(state: State, query: ListBuckets) -> BucketPage:
    """Read a page of the buckets."""
    found, cursor = page_of(
        state.of(Store).buckets.after(query.cursor or ""),
        query.limit,
        key=by_name,
        is_wanted=lambda bucket: query.sees is None or query.sees(bucket.name),
    )
    views = [BucketView(bucket.name, bucket.count, bucket.size) for bucket in found]
    return BucketPage(tuple(views), cursor)


def _following(state: State, query: ListKeys) -> Iterator[Item]:
    bucket, cursor = state.of(Store).buckets.get(query.bucket), query.cursor or ""
    if bucket is None:
        return
    # `after` leaves out its bound, but a key that equals the prefix matches too.
    if cursor < query.prefix and (exact := bucket.items.get(query.prefix)):
        yield exact
    yield from bucket.items.after(max(cursor, query.prefix))


def _page(
    state: State, bucket: str, items: Iterable[Item | str], limit: int, *, with_values: bool
) -> KeyPage:
    """The first of *items*, in which a string is a missing key."""
    views: list[KeyView] = []
    size, count = 0, state.of(Store).count(bucket)
    for item in items:
        if len(views) == limit or (with_values and size >= PAGE_BYTES):
            return KeyPage(tuple(views), count, has_more=True)
        if isinstance(item, str):
            view = KeyView(item)
        else:
            view = _view(state, item, with_value=with_values)
        views.append(view)
        size += view.size
    return KeyPage(tuple(views), count, has_more=False)


def _view(state: State, item: Item, *, with_value: bool) -> KeyView:
    return KeyView(
        item.key,
        item.version,
        state.read(item.payload) if with_value else None,
        item.content_type,
        payloads.size_of(item.payload),
        calendar.date_ms(state, item.expires_ms),
        item.is_evictable,
        item.is_final,
    )

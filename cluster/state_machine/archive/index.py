"""A hash index from terms to the blocks of the archive, which is written without being read.

A *posting* is four bytes of a term's hash and the number of a block. Each bucket collects postings
in memory, and stores them as a body, a *page*, when it has enough. A search reads the pages of one
bucket. It may name a block that lacks the term, but misses none.
"""

from __future__ import annotations

from collections.abc import Callable, Container
from hashlib import blake2b
from typing import Final, NamedTuple

from quorate.base.values.payloads import Stored

POSTING_BYTES: Final = 8
BUCKET_BYTES: Final = 300  # The memory of a bucket without its postings and pages.
PAGE_BYTES: Final = 450  # The memory of a page without its filter.
_MARK_BYTES: Final = 4
# With these, the Bloom filter of a page is wrong for about one term in 25,000.
_FILTER_BYTES_A_POSTING: Final = 3
_PROBES: Final = 8
_SWEPT_BUCKETS: Final = 16  # For each block that is dropped.


class IndexPage(NamedTuple):
    """Postings of one bucket, in the order of their blocks."""

    body: Stored
    first_block: int
    last_block: int
    bloom: bytes  # Empty unless the index has filters.
    highest: str  # `Index.highest` when the page was stored.


class Bucket:
    """The stored pages and the newer postings of the terms with one value of the hash."""

    __slots__ = ("pages", "postings")

    def __init__(self) -> None:
        self.pages: list[IndexPage] = []
        self.postings = bytearray()


class Index:
    """One index. Blocks must be added in the order of their numbers."""

    __slots__ = ("buckets", "has_filters", "highest", "memory", "stored", "swept", "width")

    def __init__(self, width: int, *, has_filters: bool) -> None:
        self.width = width  # The number of buckets.
        self.has_filters = has_filters
        self.buckets: dict[int, Bucket] = {}
        self.highest = ""  # If its owner sets this, no term in the index is higher.
        self.swept = 0  # The bucket with which `sweep` goes on.
        self.memory = 0  # The estimated memory of the buckets, in bytes.
        self.stored = 0  # The size of the pages.

    def add(
        self, terms: list[str], block: int, page_postings: int, store: Callable[[bytes], Stored]
    ) -> None:
        """Note that *block* has these terms."""
        number = block.to_bytes(POSTING_BYTES - _MARK_BYTES, "big")
        self.memory += POSTING_BYTES * len(terms)
        for term in terms:
            hashed = hash_of(term)
            bucket = self.open(self._bucket_of(hashed))
            bucket.postings += hashed[:_MARK_BYTES]
            bucket.postings += number
            if len(bucket.postings) >= page_postings * POSTING_BYTES:
                self._store(bucket, store)

    def find(self, term: str, hashed: bytes) -> tuple[list[int], list[IndexPage]]:
        """The blocks that may have *term*, and the pages that may name further ones."""
        bucket = self.buckets.get(self._bucket_of(hashed))
        if bucket is None:
            return [], []
        if self.has_filters:
            mark = int.from_bytes(hashed[:_MARK_BYTES], "big")
            pages = [page for page in bucket.pages if _may_have(page.bloom, mark)]
        else:  # A page cannot have a term above its `highest`, if that is set.
            pages = [page for page in bucket.pages if not page.highest or term <= page.highest]
        return blocks_in(bytes(bucket.postings), hashed), pages

    def sweep(self, live: Container[int], has_any: Callable[[int, int], bool]) -> None:
        """In some buckets, drop the pages and the oldest postings whose blocks are gone."""
        for _ in range(min(_SWEPT_BUCKETS, self.width)):
            self.swept = (self.swept + 1) % self.width
            bucket = self.buckets.get(self.swept)
            if bucket is None:
                continue
            self.count(bucket, -1)
            bucket.pages = [
                page for page in bucket.pages if has_any(page.first_block, page.last_block)
            ]
            postings, end = bytes(bucket.postings), 0
            while end < len(postings) and _block_at(postings, end) not in live:
                end += POSTING_BYTES
            del bucket.postings[:end]
            self.count(bucket, 1)

    def postings_in(self, bucket: int, terms: list[str], block: int) -> bytes:
        """What `add` would append to the bucket with this number."""
        number = block.to_bytes(POSTING_BYTES - _MARK_BYTES, "big")
        hashes = [hashed for hashed in map(hash_of, terms) if self._bucket_of(hashed) == bucket]
        return b"".join([hashed[:_MARK_BYTES] + number for hashed in hashes])

    def rebuild(
        self,
        number: int,
        at: int,
        last_block: int,
        postings: bytes,
        store: Callable[[bytes], Stored],
    ) -> None:
        """Replace the postings up to *last_block* of page *at* in the bucket with this *number*."""
        bucket = self.buckets[number]
        old, pages = bucket.pages[at], []
        if postings:
            bloom = _filter_of(postings) if self.has_filters else b""
            pages.append(old._replace(body=store(postings), last_block=last_block, bloom=bloom))
        if last_block < old.last_block:
            pages.append(old._replace(first_block=last_block + 1))
        self.count(bucket, -1)
        bucket.pages[at : at + 1] = pages
        self.count(bucket, 1)

    def open(self, number: int) -> Bucket:
        """The bucket with this number, which is created if necessary."""
        bucket = self.buckets.get(number)
        if bucket is None:
            bucket = self.buckets[number] = Bucket()
            self.memory += BUCKET_BYTES
        return bucket

    def count(self, bucket: Bucket, sign: int) -> None:
        """Add (1) or subtract (-1) the sizes of what *bucket* holds."""
        self.memory += sign * len(bucket.postings)
        for page in bucket.pages:
            self.memory += sign * (PAGE_BYTES + len(page.bloom))
            self.stored += sign * page.body.size

    def _bucket_of(self, hashed: bytes) -> int:
        return (hashed[_MARK_BYTES] << 8 | hashed[_MARK_BYTES + 1]) % self.width

    def _store(self, bucket: Bucket, store: Callable[[bytes], Stored]) -> None:
        self.count(bucket, -1)
        postings, bucket.postings = bytes(bucket.postings), bytearray()
        first, last = _block_at(postings, 0), _block_at(postings, len(postings) - POSTING_BYTES)
        bloom = _filter_of(postings) if self.has_filters else b""
        bucket.pages.append(IndexPage(store(postings), first, last, bloom, self.highest))
        self.count(bucket, 1)


def hash_of(term: str) -> bytes:
    """A term's hash: four bytes that mark its postings, and two that choose its bucket."""
    return blake2b(term.encode(), digest_size=_MARK_BYTES + 2).digest()


def blocks_in(postings: bytes, hashed: bytes) -> list[int]:
    """The blocks that *postings* name for the term with this hash."""
    mark, found = hashed[:_MARK_BYTES], []
    at = postings.find(mark)
    while at >= 0:
        if not at % POSTING_BYTES:  # Elsewhere, the same bytes are not the mark of a posting.
            found.append(_block_at(postings, at))
        at = postings.find(mark, at + 1)
    return found


def _block_at(postings: bytes, at: int) -> int:
    return int.from_bytes(postings[at + _MARK_BYTES : at + POSTING_BYTES], "big")


def _filter_of(postings: bytes) -> bytes:
    """A Bloom filter of the marks, by double hashing. `_may_have` must probe the same bits."""
    bloom = [0] * (len(postings) // POSTING_BYTES * _FILTER_BYTES_A_POSTING)
    bits = 8 * len(bloom)
    for at in range(0, len(postings), POSTING_BYTES):
        mark = int.from_bytes(postings[at : at + _MARK_BYTES], "big")
        step = mark // bits | 1
        for probe in range(_PROBES):
            bit = (mark + probe * step) % bits
            bloom[bit >> 3] |= 1 << (bit & 7)
    return bytes(bloom)


def _may_have(bloom: bytes, mark: int) -> bool:
    bits = 8 * len(bloom)
    step = mark // bits | 1
    for probe in range(_PROBES):
        bit = (mark + probe * step) % bits
        if not bloom[bit >> 3] >> (bit & 7) & 1:
            return False
    return True

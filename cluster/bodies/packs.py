"""All packs of a data directory. The methods block, and may be called from several threads.

A body may be in several packs, and a number may have had another content in a history that was
lost. So a body is looked up by its whole reference, and checked at every read.
"""

from __future__ import annotations

import errno
import threading
from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import lru_cache, partial
from io import BytesIO
from operator import attrgetter

from quorate.base.crash_points import reach
from quorate.base.errors import StorageDamaged
from quorate.base.values.payloads import Stored, digest_of
from quorate.cluster.bodies import pack as format_
from quorate.cluster.bodies.pack import Pack, References, Table
from quorate.cluster.raft.storage import Files, Storage

TABLES_MAX = 32  # How many tables stay in memory. One has at most about 1 MiB.
# The values of `errno` that mean damage. None is for `StorageDamaged`, which has no `errno`.
# Other errors, such as a lack of file descriptors, say nothing about the file.
_DAMAGE = frozenset({errno.ENOENT, errno.EIO, errno.EBADMSG, None})


class PackReader:
    """Finds bodies in packs, and notes which packs are damaged."""

    def __init__(self, files: Files) -> None:
        self._files = files
        self.all = tuple(format_.listed(files))  # Sorted. It is replaced, and never changed.
        self.damaged: set[Pack] = set()
        # For each pack, the digest of the last argument of `_holds`, and the result.
        self._holds_cache: dict[Pack, tuple[bytes, bytes]] = {}
        self._table = lru_cache(TABLES_MAX)(partial(Table, files))

    @property
    def size_bytes(self) -> int:
        """The size of all packs."""
        return sum(pack.size for pack in self.all)

    def read(self, bodies: Collection[Stored]) -> dict[Stored, bytes]:
        """The contents of those *bodies* of which a pack has an intact copy."""
        found: dict[Stored, bytes] = {}
        packs, ordered = None, sorted(bodies, key=attrgetter("number"))
        numbers = [stored.number for stored in ordered]
        # Another thread may move a body to a new pack meanwhile. That replaces `self.all`, so
        # search again until it has stayed the same.
        while packs is not self.all and len(found) < len(bodies):
            packs, first, last = self.all, numbers[0], numbers[-1]
            for pack in (pack for pack in packs if pack.first <= last and first <= pack.last):
                start, stop = bisect_left(numbers, pack.first), bisect_right(numbers, pack.last)
                if wanted := [stored for stored in ordered[start:stop] if stored not in found]:
                    found.update(self._read_from(pack, wanted))
        return found

    def references(self, pack: Pack) -> References | None:
        """The bodies in *pack*; None if its table cannot be read."""
        try:
            return self._table(pack).references
        except (StorageDamaged, OSError) as error:
            self._note_error(pack, error)
            return None

    def contents(self, pack: Pack) -> dict[Stored, bytes]:
        """All bodies of *pack* that can be read."""
        return dict(self._intact(pack))

    def lacking(self, wanted: References) -> References:
        """Those of *wanted* that are in no pack, or only in one that is known to be damaged."""
        held = bytearray(len(wanted))
        for pack in self.all:
            start, in_range = wanted.position_of(pack.first), wanted.between(pack.first, pack.last)
            if not in_range or pack in self.damaged:
                continue
            if pack.holds_exactly(in_range):
                held[start : start + len(in_range)] = b"\1" * len(in_range)
                continue
            for position, is_held in enumerate(self._holds(pack, in_range), start):
                held[position] |= is_held
        if all(held):
            return References(b"")
        return References(b"".join([wanted[at] for at, is_held in enumerate(held) if not is_held]))

    def _intact(self, pack: Pack) -> Iterator[tuple[Stored, bytes]]:
        """Read *pack* in small parts, because a thread keeps the most memory that it has used."""
        with self._noting_damage(pack):
            table = Table(self._files, pack)
            if not format_.has_both_tables(self._files, pack):
                self._mark_damaged(pack)
            at = table.offsets[0]
            for batch in format_.batches(table.references, format_.PART_BYTES):
                part = BytesIO(self._files.read_at(pack.name, at, format_.size_of(batch)))
                for stored in batch:
                    at += stored.size
                    if format_.is_intact(stored, content := part.read(stored.size)):
                        yield stored, content
                    else:
                        self._mark_damaged(pack)

    def _holds(self, pack: Pack, references: References) -> bytes:
        """One byte for each of *references*: whether *pack* lists it.

        The result is cached, because each collection asks about the same references again.
        """
        digest = digest_of(references.raw)
        cached_digest, flags = self._holds_cache.get(pack, (b"", b""))
        if cached_digest != digest:
            table = self.references(pack)
            listed = set(table or ())
            flags = bytes([stored in listed for stored in references])
            if table is not None:
                self._holds_cache[pack] = digest, flags
        return flags

    def _read_from(self, pack: Pack, wanted: list[Stored]) -> Iterator[tuple[Stored, bytes]]:
        with self._noting_damage(pack):
            for run in self._table(pack).runs(wanted):
                yield from self._read_run(pack, run)

    def _read_run(
        self, pack: Pack, run: list[tuple[int, Stored]]
    ) -> Iterator[tuple[Stored, bytes]]:
        """Read neighbouring bodies with one call. *run* has each with its offset, in order."""
        (start, _), (last_offset, last) = run[0], run[-1]
        end = last_offset + last.size
        try:
            part = self._files.read_at(pack.name, start, end - start)
        except (StorageDamaged, OSError) as error:
            self._note_error(pack, error)
            if len(run) > 1:  # A bad sector must not hide its neighbours.
                for place in run:
                    yield from self._read_run(pack, [place])
            return
        for offset, stored in run:
            content = part[offset - start : offset - start + stored.size]
            if format_.is_intact(stored, content):
                yield stored, content
            else:
                self._mark_damaged(pack)

    @contextmanager
    def _noting_damage(self, pack: Pack) -> Iterator[None]:
        try:
            yield
        except (StorageDamaged, OSError) as error:
            self._note_error(pack, error)

    def _note_error(self, pack: Pack, error: Exception) -> None:
        if getattr(error, "errno", None) in _DAMAGE:
            self._mark_damaged(pack)

    def _mark_damaged(self, pack: Pack) -> None:
        # A repair may have replaced a truncated pack by one with the same name and another size.
        if pack in self.all:
            self.damaged.add(pack)


class Packs(PackReader):
    """Also writes and deletes packs. These methods raise `OSError`."""

    def __init__(self, storage: Storage) -> None:
        super().__init__(storage)
        self.storage = storage
        self._lock = threading.RLock()

    def write(self, bodies: Mapping[Stored, bytes]) -> Pack | None:
        """Store *bodies* durably in one pack, if there are any."""
        if not bodies:
            return None
        pack, parts = format_.encode(bodies)
        with self._lock:
            draft = self.storage.open_draft()
            try:
                for part in parts:
                    draft.add(part)
                reach("bodies.before_pack_committed")
                draft.commit(pack.name)
            finally:
                draft.discard()
            self._forget(pack.name, instead=(pack,))
        return pack

    def write_new(self, bodies: Mapping[Stored, bytes]) -> None:
        """Like `write`, but skip the bodies that were stored before the log was replayed."""
        held = self.read(bodies)
        if self.damaged:  # A copy may be in a damaged pack, which is about to be deleted.
            held = {}
        self.write({stored: content for stored, content in bodies.items() if stored not in held})

    def rewrite(self, old: Sequence[tuple[Pack, Sequence[Stored]]]) -> None:
        """Replace some packs by one, which keeps the given bodies of each.

        A pack stays if one of them cannot be read: it may be the last copy.
        """
        with self._lock:
            kept: dict[Stored, bytes] = {}
            replaced = []
            for pack, bodies in old:
                wanted = set(bodies)
                found = {
                    stored: content for stored, content in self._intact(pack) if stored in wanted
                }
                if len(found) == len(wanted):
                    kept |= found
                    replaced.append(pack)
            new = self.write(kept)
            for pack in replaced:
                if new is None or pack.name != new.name:  # The same bodies give the same name.
                    self.remove(pack)

    def remove(self, pack: Pack) -> None:
        """Delete *pack* durably, unless another has replaced it."""
        with self._lock:
            if pack not in self.all:
                self.damaged.discard(pack)
                return
            reach("bodies.before_pack_removed")
            self._forget(pack.name)
            try:
                self.storage.remove(pack.name)
            except OSError:
                self._forget(pack.name, instead=(pack,))
                raise

    def check(self, pack: Pack) -> None:
        """Read *pack* from the disk, bypassing the page cache, to notice damage."""
        with self._noting_damage(pack):
            self.storage.drop_cached(pack.name)
            for _ in self._intact(pack):
                pass

    def _forget(self, name: str, *, instead: tuple[Pack, ...] = ()) -> None:
        """Drop all that is known of the pack *name*, and list the packs *instead* in `all`."""
        former = {pack for pack in self.all if pack.name == name}
        self.all = tuple(sorted([*(pack for pack in self.all if pack.name != name), *instead]))
        self.damaged -= former
        for pack in former:
            self._holds_cache.pop(pack, None)

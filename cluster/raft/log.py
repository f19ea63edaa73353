"""The Raft log: entries, terms and votes, written in atomic batches called generations.

All changes of one engine tick form one generation: one frame, one write, one fdatasync. Frames are
stored in segments (`segments.py`). The first frame of each segment repeats the current term and
vote, so that older segments can be deleted.

The state machine already holds the data of applied entries. To save memory, the log therefore
*evicts* the commands of older applied entries, and reads them from the disk if they are needed
again.

An entry is a tuple (command, index, term). The camel-case methods implement pysyncobj's journal.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from typing import NamedTuple, overload

from quorate.base.crash_points import reach
from quorate.base.errors import EntriesGone, StorageDamaged, StorageError
from quorate.cluster.raft.membership import CONFIGURATION
from quorate.cluster.raft.segments import (
    ENTRY,
    SEGMENT,
    TRUNCATE,
    VERSION,
    VOTE,
    Checksum,
    Entry,
    FramePlace,
    Record,
    Replay,
    encode,
    name_of,
    read_commands,
    replay,
)
from quorate.cluster.raft.storage import AppendFile, Storage

SEGMENT_BYTES = 16 * 1024 * 1024
REGULAR = b"\x00"  # The first byte of an entry for the state machine. A no-op begins with 1.
PLACEHOLDER = b"\x01"  # pysyncobj's no-op. Replaces an entry whose content is in a snapshot.
EVICTED = REGULAR + b"evicted"  # Stands in for a command that was evicted from memory.


class Generation(NamedTuple):
    """The changes of one tick, ready to be written."""

    number: int
    segment: str
    frame: bytes
    # Whether the frame contains only entries for the state machine: no term, vote, truncation or
    # configuration.
    is_plain: bool


def entry_gone(index: int, first: int) -> EntriesGone:
    """The error to raise when entry *index* is requested but the log starts at *first*."""
    return EntriesGone(f"entry {index} is no longer kept; the log starts at entry {first}", first)


class Log:
    """The log in memory, and the changes that are not durable yet."""

    def __init__(
        self, storage: Storage, replayed: Replay, *, segment_bytes: int = SEGMENT_BYTES
    ) -> None:
        self._storage = storage
        self._segment_bytes = segment_bytes
        self._entries = replayed.entries
        self._records: list[Record] = []  # Changes for the next generation.
        self._term = replayed.term
        self._voted_for = replayed.voted_for
        self._generation = replayed.generation
        self._segment_name = replayed.segment_name
        self._segment_size = replayed.segment_size
        self._segment_ends = replayed.segment_ends  # The highest index written to each segment.
        # What has been written to each segment. `snapshots/scrubber.py` compares the files with it.
        self.checksums = replayed.checksums
        self._file: AppendFile | None = None
        self._file_name: str | None = None
        # The entries that contain a configuration, in order.
        self.configurations = [entry for entry in replayed.entries if entry[0][:1] == CONFIGURATION]
        self.bytes_appended = 0  # Size of the commands appended by this process.
        # The indexes of the oldest and the newest entry, durable or not; 0 in an empty log.
        self.first_index = replayed.entries[0][1] if replayed.entries else 0
        self.last_index = replayed.entries[-1][1] if replayed.entries else 0
        self.durable_index = self.last_index
        # The frames whose commands can be evicted, each with its first and last log index.
        self._evictable: deque[tuple[FramePlace, int, int]] = deque()
        self._evictable_bytes = 0
        # Commands in the newest frames stay in memory, up to this total size.
        self._kept_bytes = segment_bytes // 8
        # Frames below this size stay in memory, because evicting them would save too little.
        self._small_frame_bytes = segment_bytes // 8192
        # For each evicted log index: the location of its frame, and the size of its command.
        self._evicted: dict[int, tuple[FramePlace, int]] = {}
        # The last log index at the time of the latest call to `seal`.
        self._sealed_index = self.last_index
        self._unreadable_until = 0  # Entries up to this index may be damaged on the disk.

    @classmethod
    def recover(cls, storage: Storage, *, segment_bytes: int = SEGMENT_BYTES) -> Log:
        """Read the log from disk and cut off a partly written last frame.

        Raises:
            StorageDamaged: a frame is damaged or missing.
            UnsupportedVersion: a newer program wrote the log.
        """
        return cls(storage, replay(storage), segment_bytes=segment_bytes)

    def begin_after_snapshot(self, index: int, term: int) -> None:
        """At startup, check that the log continues from the snapshot at *index* (0: no snapshot).

        If the log ends before the snapshot or contradicts it, the snapshot came from another node.
        In that case the log's entries are discarded, and the log continues from the snapshot.

        Raises:
            StorageDamaged: entries between the snapshot and the log are missing.
        """
        first = self._entries[0][1] if self._entries else index
        if first > max(index, 1):
            raise StorageDamaged(
                f"{self._storage.path(self._segment_name or 'log')} starts at entry {first}, but "
                f"the newest snapshot ends at {index}: a snapshot is missing. Restore it, or "
                "move the data directory away and start this node as a new member"
            )
        if index and self._segment_name is None:
            raise StorageDamaged(
                f"{self._storage.path('')} contains a snapshot but no log, so this node's votes "
                "are lost. Move the data directory away and start this node as a new member"
            )
        if index and self.term_at(index) != term:
            self.restart_at(index, term)

    # The engine and the driver use these methods.

    def term_at(self, index: int) -> int | None:
        """The term of the entry at *index*, or None if it is not kept."""
        if not self._entries or not self.first_index <= index <= self.last_index:
            return None
        return self._entries[index - self.first_index][2]

    @property
    def sendable_after(self) -> int:
        """A follower whose log ends before this index needs a snapshot."""
        return max(self.first_index, self._unreadable_until)

    def batch(self, index: int, entries_max: int, bytes_max: int) -> list[Entry]:
        """Return the entries from *index* on, limited by *entries_max* and *bytes_max*.

        The first entry is returned even if it is larger than *bytes_max*.

        Raises:
            StorageError: see `read`. From then on, `sendable_after` excludes the evicted entries.
        """
        start = index - self.first_index
        entries: list[Entry] = []
        try:
            for entry in self.read(self._entries[start : start + entries_max]):
                bytes_max -= len(entry[0])
                if bytes_max < 0 and entries:
                    break
                entries.append(entry)
        except StorageError:
            self._unreadable_until = max(self._evicted)
            raise
        return entries

    def read(self, entries: Iterable[Entry]) -> Iterator[Entry]:
        """Yield the *entries*, and read their evicted commands from the disk. Works on any thread.

        Raises:
            EntriesGone: an entry was deleted meanwhile.
            StorageError: the disk failed, or a frame is damaged.
        """
        commands: dict[int, bytes] = {}
        for command, index, term in entries:
            if command == EVICTED and index not in commands:
                commands = self._read_frame(index)
            yield commands.get(index, command), index, term

    def _read_frame(self, index: int) -> dict[int, bytes]:
        try:
            return read_commands(self._storage, self._evicted[index][0])
        except (KeyError, OSError) as error:
            if index in self._evicted:
                raise StorageError(f"cannot read the log: {error}") from error
            raise entry_gone(index, self.first_index) from None

    def evict(self, applied_index: int) -> None:
        """Free the memory of older commands that are applied and durable."""
        until = min(applied_index - 1, self.durable_index)  # `restate` needs the applied entry.
        while self._evictable_bytes > self._kept_bytes:
            place, first, last = self._evictable[0]
            if last > until:
                break
            self._evictable.popleft()
            self._evictable_bytes -= place.size
            for index in range(max(first, self.first_index), last + 1):
                command, _, term = self._entries[index - self.first_index]
                self._evicted[index] = (place, len(command))
                self._entries[index - self.first_index] = (EVICTED, index, term)

    def tail_of(self, index: int, *, bytes_max: int, entries_max: int) -> int:
        """The index of the oldest entry to keep when the log before *index* is compacted.

        Some entries just before *index* are kept. *entries_max* limits their number, and
        *bytes_max* their approximate size.
        """
        start = index
        size = 0
        oldest = max(self.first_index, index - entries_max)
        while start > oldest and size <= bytes_max:
            start -= 1
            evicted = self._evicted.get(start)
            size += evicted[1] if evicted else len(self._entries[start - self.first_index][0])
        return start

    def compact(self, index: int) -> list[str]:
        """Delete the entries before *index*. A snapshot must already contain them.

        No entry is deleted if `restart_at` has meanwhile moved the start of the log past *index*.

        Returns:
            The segments that are no longer needed, for `drop` to remove.
        """
        del self._entries[: max(0, index - self.first_index)]
        self.first_index = max(self.first_index, index)
        self._evicted = {at: where for at, where in self._evicted.items() if at >= index}
        self.configurations = [entry for entry in self.configurations if entry[1] >= index]
        obsolete = []
        for name, end in self._segment_ends.items():
            # Segments must be deleted oldest first. A later segment may record that entries of an
            # earlier segment were truncated. If only the later one were deleted, the next start
            # would find a gap in the log.
            if end >= index or name == self._segment_name:
                break
            obsolete.append(name)
        for name in obsolete:
            del self._segment_ends[name]
            self.checksums.pop(name, None)
        return obsolete

    def restate(self, applied_index: int) -> str:
        """Begin a new segment that repeats the entries from *applied_index* on; return its name.

        Once that segment is in `checksums`, it is durable, and `supersede` may be called.
        """
        entries = self._entries[applied_index - self.first_index :]
        self._records.append((TRUNCATE, applied_index))
        self._records += [(ENTRY, index, term, command) for command, index, term in entries]
        self._pin_from(applied_index)
        self._segment_size = self._segment_bytes  # Seeming full makes `seal` begin a new segment.
        return name_of(self._generation + 1)

    def supersede(self, segment: str, index: int) -> None:
        """Let `compact(index)` remove all segments before the one that `restate(index)` began."""
        for name, end in self._segment_ends.items():
            if name < segment:
                self._segment_ends[name] = min(end, index - 1)

    def _pin_from(self, index: int) -> None:
        """Keep the log's current entries from *index* on from ever being evicted."""
        while self._evictable and self._evictable[-1][2] >= index:
            self._evictable_bytes -= self._evictable.pop()[0].size

    def drop(self, segments: list[str]) -> None:
        """Delete *segments*, oldest first. Blocks: call it on the log thread."""
        if self._file_name in segments:
            self.close()  # Windows cannot delete an open file.
        for name in sorted(segments):
            reach("log.before_segment_removed")
            self._storage.remove(name)
            reach("log.after_segment_removed")

    def restart_at(self, index: int, term: int) -> None:
        """Delete all entries, and restart the log after the snapshot at *index*."""
        self.clear()
        self.add(PLACEHOLDER, index, term)

    @property
    def is_dirty(self) -> bool:
        """Whether there are changes that `seal` has not yet collected for writing."""
        return bool(self._records)

    def seal(self) -> Generation:
        """Collect all pending changes into the next generation (one atomic disk write)."""
        self._generation += 1
        starts_segment = self._segment_name is None or self._segment_size >= self._segment_bytes
        records = self._records
        self._records = []
        # The record of an entry is (ENTRY, index, term, command).
        is_plain = all(record[0] == ENTRY and record[3][:1] == REGULAR for record in records)
        indexes: list[int] = [record[1] for record in records if record[0] == ENTRY]
        if starts_segment:
            records.insert(0, (SEGMENT, VERSION, self._term, self._voted_for))
        frame = encode(self._generation, records)
        if starts_segment:
            self._segment_name = name_of(self._generation)
            self._segment_size = 0
        assert self._segment_name is not None
        if is_plain and indexes and len(frame) > self._small_frame_bytes:
            place = FramePlace(self._segment_name, self._segment_size, len(frame))
            self._evictable.append((place, indexes[0], indexes[-1]))
            self._evictable_bytes += len(frame)
        self._segment_size += len(frame)
        indexes.append(self._segment_ends.get(self._segment_name, 0))  # An end never moves back.
        self._segment_ends[self._segment_name] = max(indexes)
        self._sealed_index = self.last_index
        return Generation(self._generation, self._segment_name, frame, is_plain)

    def write(self, generation: Generation) -> None:
        """Write *generation* and return when it is durable. Blocks: call it on the log thread."""
        if self._file is None or self._file_name != generation.segment:
            self.close()
            self._file = self._storage.open_append(generation.segment)
            self._file_name = generation.segment
            reach("log.after_segment_created")
        reach("log.before_write")
        self._file.append(generation.frame)
        reach("log.after_sync")
        before = self.checksums.get(generation.segment) or Checksum()
        self.checksums[generation.segment] = before.extended(generation.frame)

    def mark_durable(self, generation: Generation) -> None:
        """Record, on the event loop, that *generation* is durable."""
        assert generation.number == self._generation, "log writes must not overlap"
        self.durable_index = self._sealed_index

    def close(self) -> None:
        """Close the file. Changes that were not written are lost."""
        if self._file is not None:
            self._file.close()
            self._file = None

    # pysyncobj calls these methods.

    def add(self, command: bytes, idx: int, term: int) -> None:
        if not self._entries:
            self.first_index = idx
        self.last_index = idx
        self._entries.append((command, idx, term))
        self._records.append((ENTRY, idx, term, command))
        self.bytes_appended += len(command)
        if command[:1] == CONFIGURATION:
            self.configurations.append(self._entries[-1])

    def clear(self) -> None:
        self._entries.clear()
        self._evicted.clear()
        self._truncated(0)

    def deleteEntriesFrom(self, entryFrom: int) -> None:  # noqa: N802, N803 - pysyncobj's name
        if entryFrom >= len(self._entries):
            return
        from_index = self._entries[entryFrom][1]
        del self._entries[entryFrom:]
        self._truncated(from_index)

    def _truncated(self, from_index: int) -> None:
        """Record that the entries from *from_index* on were deleted."""
        self.last_index = self._entries[-1][1] if self._entries else 0
        self.first_index = min(self.first_index, self.last_index)
        self._pin_from(from_index)
        while self.configurations and self.configurations[-1][1] >= from_index:
            self.configurations.pop()
        self._records.append((TRUNCATE, from_index))
        self.durable_index = min(self.durable_index, self.last_index)
        self._sealed_index = min(self._sealed_index, self.last_index)

    def deleteEntriesTo(self, entryTo: int) -> None:  # noqa: ARG002, N802, N803 - pysyncobj's
        raise AssertionError("pysyncobj must not compact the log; Quorate does that itself")

    @overload
    def __getitem__(self, item: int) -> Entry: ...
    @overload
    def __getitem__(self, item: slice) -> list[Entry]: ...
    def __getitem__(self, item: int | slice) -> Entry | list[Entry]:
        """Return entries from memory. If their commands may have been evicted, use `read`."""
        return self._entries[item]

    def __len__(self) -> int:
        return len(self._entries)

    def setRaftCommitIndex(self, raftCommitIndex: int) -> None:  # noqa: N802, N803 - pysyncobj's
        """Store nothing: after a restart, the node learns the commit index from the leader."""

    def getRaftCommitIndex(self) -> int:  # noqa: N802 - pysyncobj's name
        return 1

    def setCurrentTerm(self, term: int, votedForNodeId: str | None) -> None:  # noqa: N802, N803
        if (term, votedForNodeId) == (self._term, self._voted_for):
            return
        self._term, self._voted_for = term, votedForNodeId
        self._records.append((VOTE, term, votedForNodeId))

    def getCurrentTerm(self) -> int:  # noqa: N802 - pysyncobj's name
        return self._term

    def getVotedForNodeId(self) -> str | None:  # noqa: N802 - pysyncobj's name
        return self._voted_for

    def onOneSecondTimer(self) -> None:  # noqa: N802 - pysyncobj's name
        """Do nothing: pysyncobj's own log would store its metadata here."""

    def _destroy(self) -> None:
        self.close()

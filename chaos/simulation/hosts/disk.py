"""A simulated disk, which tracks unsynced data and may lose it in a crash.

Each file has a durable part, followed by data that is only in the page cache. A killed process
loses nothing that it had written. A power cut keeps a random part of the unsynced data: nothing,
everything, or the data up to a random byte. The lost data may also be replaced by zeros instead of
being cut off, because a file system may extend a file before it writes the blocks. The simulated
disk has the same crash points as the real storage.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import ceil
from typing import TYPE_CHECKING

from quorate.base.crash_points import reach
from quorate.chaos.simulation.hosts.clock import Died, Rng

if TYPE_CHECKING:
    from quorate.base.drafts import Draft
    from quorate.cluster.raft.storage import AppendFile

Seconds = tuple[float, float]
Files = dict[str, bytes]

PACK = ".pack"  # The suffix of the files that hold bodies.


class File:
    """The content of a file.

    Only the end of a file can be unsynced, because files are appended to or replaced as a whole.
    """

    __slots__ = ("content", "durable_bytes")

    def __init__(self, content: bytes = b"") -> None:
        self.content = bytearray(content)  # The content that a reader sees.
        self.durable_bytes = len(content)  # How many bytes are certain to survive a power cut.


class Disk:
    """The data directory of one host; it outlives the host's processes."""

    def __init__(self, rng: Rng, *, sync_seconds: Seconds = (0.0003, 0.003)) -> None:
        self.files: dict[str, File] = {}
        self.is_full = False
        self.refuses_packs = False  # Whether it is full only for packs.
        self.fails_next_sync = False
        self.is_abandoned = False  # The process that used the disk died, so its writes now fail.
        self.sync_seconds = sync_seconds
        self.replacements = 0  # How often it was wiped, or replaced by a copy.
        self.damage: list[str] = []  # Injected damage that may make the product refuse to start.
        self.originals: list[bytes] = []  # What each file contained before a fault damaged it.
        self.on_change: Callable[[], None] = lambda: None  # A file was replaced or removed.
        self._rng = rng
        # During `interrupt`, how many more disk calls succeed before the process dies. Else None.
        self._calls_left: int | None = None

    def work_seconds(self) -> float:
        """The duration of the next disk operation."""
        low, high = self.sync_seconds
        return low + (high - low) * self._rng.random()

    # Crashes.

    def interrupt(self, work: Callable[[], object]) -> None:
        """Run a random part of *work*, a read or write in progress when its process died."""
        if self._rng.random() < 0.3:
            return  # The work had not started.
        self._calls_left = self._rng.randrange(2)
        try:
            work()
        except (Died, Exception):  # noqa: BLE001, S110 - The process that would get the error is dead.
            pass
        finally:
            self._calls_left = None

    def cut_power(self) -> None:
        """Lose a random part of the unsynced data."""
        for file in self.files.values():
            unsynced = len(file.content) - file.durable_bytes
            if unsynced:
                self._tear(file, unsynced)
            file.durable_bytes = len(file.content)

    def _tear(self, file: File, unsynced: int) -> None:
        kept = self._rng.choice((0, unsynced, *(self._rng.randrange(unsynced) for _ in range(3))))
        if self._rng.random() < 0.3:
            file.content[file.durable_bytes + kept :] = bytes(unsynced - kept)
        else:
            del file.content[file.durable_bytes + kept :]

    # Injected faults.

    def wipe(self) -> None:
        """Delete everything, as if the disk had been replaced by a new one."""
        self.damage.append("wiped")
        self.files.clear()
        self.replacements += 1

    def copy(self) -> Files:
        """Return a copy of all files, synced or not, like a snapshot of the volume."""
        return {name: bytes(file.content) for name, file in self.files.items()}

    def put_back(self, files: Files) -> None:
        """Replace the content of the disk with *files*."""
        self.files = {name: File(content) for name, content in files.items()}
        self.replacements += 1

    def flip_bit(self) -> str | None:
        """Flip one random bit and describe its location. Return None if the disk is empty."""
        names = [name for name, file in sorted(self.files.items()) if file.content]
        if not names:
            return None
        name = self._rng.choice(names)
        self.originals.append(bytes(self.files[name].content))
        return self._flip_bit_of(name)

    def damage_packs(self, how: str, share: float) -> int:
        """Flip a bit in a *share* of the packs, cut them short, or lose them. Return how many."""
        packs = sorted(n for n, file in self.files.items() if n.endswith(PACK) and file.content)
        names = self._rng.sample(packs, ceil(len(packs) * share))
        for name in names:
            content = bytes(self.files[name].content)
            self.originals.append(content)
            if how == "flip":
                self._flip_bit_of(name)
            elif how == "cut":
                self.files[name] = File(content[: self._rng.randrange(len(content))])
            else:
                del self.files[name]
        return len(names)

    def _flip_bit_of(self, name: str) -> str:
        content = self.files[name].content
        offset = self._rng.randrange(len(content))
        content[offset] ^= 1 << self._rng.randrange(8)
        where = f"bit flipped in {name} at byte {offset} of {len(content)}"
        self.damage.append(where)
        return where

    # These methods implement the file operations of `SimulatedStorage`.

    def file(self, name: str) -> File:
        """Return a file by name."""
        try:
            return self.files[name]
        except KeyError:
            raise FileNotFoundError(errno.ENOENT, "No such file or directory", name) from None

    def append(self, name: str, content: bytes) -> None:
        """Append to *name*, and sync."""
        if self.is_abandoned:
            raise Died
        file = self.files[name]
        if self.is_full:
            file.content += content[: self._rng.randrange(len(content) + 1)]
            raise OSError(errno.ENOSPC, "No space left on device", name)
        file.content += content
        reach("storage.before_sync")
        with self._may_die():
            self.sync(name)

    def sync(self, name: str) -> None:
        """Make the current content of *name* durable."""
        if self.fails_next_sync:
            self.fails_next_sync = False
            raise OSError(errno.EIO, "Input/output error", name)
        self.files[name].durable_bytes = len(self.files[name].content)

    def replace(self, name: str, content: bytes) -> None:
        """Replace the file *name* atomically and durably."""
        if self.is_full or (self.refuses_packs and name.endswith(PACK)):
            raise OSError(errno.ENOSPC, "No space left on device", name)
        reach("storage.before_draft_synced")
        reach("storage.before_draft_renamed")
        with self._may_die():
            self.files[name] = File(content)
        self.on_change()
        reach("storage.after_draft_renamed")

    def remove(self, name: str) -> None:
        """Remove *name* durably."""
        with self._may_die():
            self.files.pop(name, None)
        self.on_change()
        reach("storage.file_removed")

    def create(self, name: str) -> None:
        """Create *name* as an empty file, with a durable directory entry."""
        if name in self.files:
            return
        with self._may_die():
            self.files[name] = File()
        reach("storage.file_created")

    @contextmanager
    def _may_die(self) -> Iterator[None]:
        """Raise `Died` instead of running the `with` block, if the process dies at this call."""
        if self.is_abandoned:
            raise Died
        if self._calls_left is not None:
            self._calls_left -= 1
            if self._calls_left < 0:
                raise Died
        yield


class SimulatedStorage:
    """One process's access to the disk. Implements `cluster.raft.storage.Storage`."""

    def __init__(self, disk: Disk, host: str) -> None:
        self._disk = disk
        self._host = host

    def names(self) -> list[str]:
        return sorted(self._disk.files)

    def read(self, name: str) -> bytes:
        return bytes(self._disk.file(name).content)

    def size(self, name: str) -> int:
        return len(self._disk.file(name).content)

    def read_at(self, name: str, offset: int, size: int) -> bytes:
        return bytes(self._disk.file(name).content[offset : offset + size])

    def open_append(self, name: str) -> AppendFile:
        self._disk.create(name)
        return _Appender(self._disk, name)

    def write(self, name: str, content: bytes) -> None:
        self._disk.replace(name, content)

    def open_draft(self) -> Draft:
        return _Draft(self._disk)

    def remove(self, name: str) -> None:
        self._disk.remove(name)

    def drop_cached(self, name: str) -> None:
        """Do nothing: damage to a simulated disk is visible at once."""

    def path(self, name: str) -> str:
        return f"{self._host}:{name}"

    def close(self) -> None:
        """Do nothing. No lock needs releasing, because a simulated host has only one process."""


class _Appender:
    def __init__(self, disk: Disk, name: str) -> None:
        self._disk = disk
        self._name = name

    def append(self, content: bytes) -> None:
        self._disk.append(self._name, content)

    def close(self) -> None:
        """Do nothing: appended data is already on the disk."""


class _Draft:
    """A new file that is not visible until it is committed.

    If the process is killed, the simulation discards the file at once. The real storage deletes
    such a file at the next start.
    """

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._content = bytearray()

    def add(self, content: bytes) -> None:
        self._content += content

    def commit(self, name: str) -> None:
        self._disk.replace(name, bytes(self._content))

    def discard(self) -> None:
        self._content.clear()

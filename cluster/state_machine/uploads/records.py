"""The uploads that no task has taken yet. They are plain data, like the records of tasks."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from quorate.base.values.payloads import Body
from quorate.cluster.state_machine.sorted_records import Ordered


class Upload(NamedTuple):
    """The chunks of a large body so far."""

    expires_ms: int  # Cluster time.
    owner: str  # The name of the token that sends it, or empty. Each owner has its own ids.
    id: str
    result_of: str | None  # The task whose result it is. If this is set, no quota applies.
    chunks: tuple[Body, ...]


class Uploads:
    """All uploads, in the order in which they expire."""

    def __init__(self) -> None:
        self.by_name: dict[tuple[str, str], Upload] = {}
        self.by_expiry: Ordered[Upload] = Ordered(_expiry_of)
        self.results: dict[str | None, int] = {}  # How many have each value of `result_of`.

    def __iter__(self) -> Iterator[Upload]:
        return iter(self.by_expiry)

    def add(self, upload: Upload) -> None:
        """Add an upload whose name is not in use."""
        self.by_name[upload.owner, upload.id] = upload
        self.by_expiry.add(upload)
        self.results[upload.result_of] = self.results.get(upload.result_of, 0) + 1

    def remove(self, upload: Upload) -> None:
        """Remove an upload that was added."""
        del self.by_name[upload.owner, upload.id]
        self.by_expiry.remove(upload)
        self.results[upload.result_of] -= 1
        if not self.results[upload.result_of]:
            del self.results[upload.result_of]


def _expiry_of(upload: Upload) -> tuple[int, str, str]:
    return upload.expires_ms, upload.owner, upload.id

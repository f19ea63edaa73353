"""The commands of the store. One with a `write_id` may be repeated: see `receipts.py`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar, Final

from quorate.cluster.state_machine.commands import Command, Refused
from quorate.cluster.state_machine.store.records import Receipt

VALUE_BYTES_MAX: Final = 1 << 20


@dataclass(frozen=True, slots=True)
class PutKey(Command[Receipt | Refused]):
    """Store a value.

    With *if_version*, the key must have this version. Without it, the old value must not be final.
    """

    op: ClassVar[str] = "put_key"
    bucket: str
    key: str
    payload: bytes
    content_type: str
    write_id: str | None = None
    ttl_ms: int | None = None
    is_evictable: bool = False  # Whether the key may be deleted early when space is short.
    is_final: bool = False  # Whether only a put with `if_version` can replace this value.
    if_version: int | None = None


@dataclass(frozen=True, slots=True)
class DeleteKey(Command[Receipt | Refused]):
    """Delete a key. With *if_version*, the key must have this version."""

    op: ClassVar[str] = "delete_key"
    bucket: str
    key: str
    write_id: str | None = None
    if_version: int | None = None


@dataclass(frozen=True, slots=True)
class ClearBucket(Command[Receipt | Refused]):
    """Delete the first keys of a bucket, as many as the entry's work budget allows."""

    op: ClassVar[str] = "clear_bucket"
    bucket: str
    write_id: str | None = None


Write = PutKey | DeleteKey | ClearBucket

"""The types of responses about the keys of the store, and the messages of topics."""

from typing import Annotated, Any, NotRequired, TypedDict

from quorate.protocol.types.values import Count, Cursor, Time

Version = Annotated[Count, "It is higher for each later put. 0 if the key does not exist."]
KeyCount = Annotated[Count, "How many keys the bucket has."]


class KeyWritten(TypedDict):
    stored: Annotated[bool, "False if the key has another version than `if_version`, or is final."]
    version: Annotated[Count, "The new version, or else the present one: 0 for a missing key."]
    count: KeyCount
    value: NotRequired[Annotated[Any, "The present value, if the new one was not stored."]]


class KeyDeleted(TypedDict):
    deleted: Annotated[bool, "False if the key is missing, or has another version."]
    count: KeyCount


class BucketCleared(TypedDict):
    count: Annotated[Count, "How many keys are left."]


class StoreEntry(TypedDict):
    key: str
    value: Any
    version: Version
    bytes: Annotated[Count, "The size of the value."]
    expires_at: Time | None
    evictable: bool
    final: bool


class ChangedKeys(TypedDict):
    entries: Annotated[list[StoreEntry], "The keys that have another version now."]
    count: KeyCount
    more: Annotated[bool, "Whether some were left out because of their size. Ask again for them."]


class KeyPage(TypedDict):
    entries: list[StoreEntry]
    count: KeyCount
    next: Cursor


class Bucket(TypedDict):
    name: str
    count: KeyCount
    bytes: Annotated[Count, "The size of its values."]


class BucketPage(TypedDict):
    buckets: list[Bucket]
    next: Cursor


class Message(TypedDict):
    topic: str
    data: Any


class Messages(TypedDict):
    messages: list[Message]
    next: Annotated[str, "The cursor after these messages. On another node, it gives a gap."]
    gap: Annotated[bool, "Whether messages may be missing between `cursor` and these."]

"""What a handler of `@batch_task` knows about each of its tasks."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple


class BatchItem(NamedTuple):
    """One task of a batch, in `Context.items`. A test can make one.

    Attributes:
        task_id: the task's id.
        attempt: counts from 1. A batch that fails as a whole uses none.
        lease_token: increases with each lease, so your storage can use it as a fencing token.
        tenant: the task's tenant, if it has one.
        key: its ordering key, if it has one.
        parent: the id of the workflow whose child it is, or None.
        meta: its metadata.
    """

    task_id: str
    attempt: int = 1
    lease_token: int = 0
    tenant: str | None = None
    key: str | None = None
    parent: str | None = None
    meta: Mapping[str, str] = MappingProxyType({})

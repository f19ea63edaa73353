"""The key of a debounced submission. Nodes and outboxes both derive it, so it must never change."""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import blake2b
from typing import Any

from quorate.protocol.wire.encoding import canonical, plain

KEY_PREFIX = "debounce:"


def ordering_key(type_: str, options: Mapping[str, Any], data: object) -> str:
    """The `key` of all tasks with this type, tenant and `unique_key`, or else with this data.

    A `unique_key` has a different meaning for each tenant, so a task without a tenant uses its
    `origin_tenant`. Equal data is the same work, whichever tenant has caused it.
    """
    name, tenant = options.get("unique_key"), options.get("tenant")
    if name is None:
        identity = [type_, tenant, None, plain(data)]
    else:
        identity = [type_, tenant or options.get("origin_tenant"), name, None]
    return KEY_PREFIX + blake2b(canonical(identity).encode(), digest_size=16).hexdigest()

"""The key of a debounced submission. Nodes and outboxes both derive it, so it must never change."""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import blake2b
from typing import Any

from quorate.gateway.wire.encoding import canonical, plain

KEY_PREFIX = "debounce:"


def ordering_key(type_: str, options: Mapping[str, Any], data: object) -> str:
    """The `key` of all tasks with this type, tenant and `unique_key`, or else with this data."""
    name = options.get("unique_key")
    identity = [type_, options.get("tenant"), name, plain(data) if name is None else None]
    return KEY_PREFIX + blake2b(canonical(identity).encode(), digest_size=16).hexdigest()

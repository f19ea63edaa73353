"""How responses show that a node has halted, or that its state differs from the others'."""

from __future__ import annotations

from quorate.cluster.agreement.trouble import Trouble
from quorate.gateway.access.permits import current_caller
from quorate.protocol import types


def serialize_trouble(trouble: Trouble | None) -> types.Trouble | None:
    """*trouble* as the current caller may see it."""
    if trouble is None:
        return None
    response: types.Trouble = {
        "kind": trouble.kind.value,
        "index": trouble.index,
        "message": trouble.message,
        "commands": list(trouble.commands),
        "traceback": trouble.traceback,
        "error": trouble.error,
        "suspects": list(trouble.suspects),
    }
    return redact_trouble(response)


def redact_trouble(trouble: types.Trouble) -> types.Trouble:
    """Leave out what may concern a queue that the current caller does not see."""
    caller = current_caller()
    if caller is None or not caller.is_limited:
        return trouble
    return {**trouble, "error": None, "suspects": []}

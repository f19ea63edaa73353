"""How responses show that a node has halted, or that its state differs from the others'."""

from __future__ import annotations

from typing import Annotated, TypedDict

from quorate.cluster.agreement.trouble import Kind, Trouble
from quorate.gateway.access.permits import current_caller
from quorate.gateway.schema.responses import Count, one_of


class ShownTrouble(TypedDict):
    kind: Annotated[str, one_of(Kind)]
    index: Annotated[Count, "The log entry that raised, or at which the nodes differ."]
    message: str
    commands: Annotated[list[str], "The names of the commands in the entry that raised."]
    traceback: Annotated[str | None, "The frames, and the type of the exception."]
    error: Annotated[str | None, "The exception. Null for a token with some queues only."]
    suspects: Annotated[list[str], "The task, schedule or command that was being worked on."]


def shown_trouble(trouble: Trouble | None) -> ShownTrouble | None:
    """*trouble* as the current caller may see it."""
    if trouble is None:
        return None
    shown: ShownTrouble = {
        "kind": trouble.kind.value,
        "index": trouble.index,
        "message": trouble.message,
        "commands": list(trouble.commands),
        "traceback": trouble.traceback,
        "error": trouble.error,
        "suspects": list(trouble.suspects),
    }
    return as_allowed(shown)


def as_allowed(shown: ShownTrouble) -> ShownTrouble:
    """Leave out what may concern a queue that the current caller does not see."""
    caller = current_caller()
    if caller is None or not caller.is_limited:
        return shown
    return {**shown, "error": None, "suspects": []}

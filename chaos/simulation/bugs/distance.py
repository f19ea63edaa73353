"""A planted bug in the handling of narrow links, which the experiment `a-slow-link` uses."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import planted, replace
from quorate.cluster.transport.pacing import Pacer


@planted(
    "heartbeats-queue-up",
    removes="large messages go out in parts, and heartbeats go between them",
    profile="narrow-links",
)
def _heartbeats_queue_up(stack: ExitStack) -> None:
    def send(self: Any, frame: bytes) -> None:
        self._write(frame)

    replace(stack, Pacer, "send", lambda _original: send)

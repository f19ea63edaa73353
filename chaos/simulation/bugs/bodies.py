"""Planted bugs in the way that nodes store, send, repair and delete large bodies."""

from __future__ import annotations

from contextlib import ExitStack
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace
from quorate.cluster import codec
from quorate.cluster.state_machine import payloads
from quorate.cluster.state_machine.bodies import Reader
from quorate.cluster.state_machine.payloads import Stored
from quorate.cluster.state_machine.state import State

_PROFILE = "bodies"


@planted("bodies-cut-short", removes="a query returns the whole body", profile=_PROFILE)
def _bodies_cut_short(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        return lambda self, stored: original(self, stored)[: payloads.INLINE_BYTES_MAX]

    replace(stack, Reader, "_find", make)


@planted("entries-read-bodies", removes="applying an entry reads no body", profile=_PROFILE)
def _entries_read_bodies(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        def store(self: State, content: bytes) -> Any:
            body = original(self, content)
            if isinstance(body, Stored):
                self.bodies.get(body)
            return body

        return store

    replace(stack, State, "store", make)


@planted(
    "unwritten-bodies-left-out",
    removes="a snapshot carries the bodies that are in no pack",
    profile="restored-bodies",
)
def _unwritten_bodies_left_out(stack: ExitStack) -> None:
    replace(stack, codec, "_unwritten", constant(()))

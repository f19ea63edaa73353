"""Uploads as a part of the state: their section of a snapshot, and their expiry."""

from __future__ import annotations

from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    Section,
    Timer,
    batches,
)
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import uploads
from quorate.cluster.state_machine.uploads.records import Upload, Uploads
from quorate.cluster.state_machine.workflows.steps import steps


def _dump(state: State) -> Contents:
    return batches(state.of(Uploads), uploads.memory_bytes)


def _load(loading: Loading, *rows: Row) -> None:
    for row in rows:
        upload = Upload(*row)
        loading.state.of(Uploads).add(upload)
        loading.state.disk.bytes_used += uploads.disk_bytes(upload)


def _next_ms(state: State) -> int | None:
    first = state.of(Uploads).by_expiry.first
    return None if first is None else first.expires_ms


def _expire(state: State) -> bool:
    first = state.of(Uploads).by_expiry.first
    if first is None or first.expires_ms > state.now.cluster_ms:
        return False
    uploads.remove(state, first)
    steps.spend(state, len(first.chunks))
    return True


UPLOADS = Part(
    records=Uploads,
    sections=(Section("uploads", _dump, _load),),
    free=None,
    timers=(Timer(Clock.CLUSTER, _next_ms, _expire),),
)

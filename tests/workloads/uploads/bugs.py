"""Planted bugs in uploads."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace as with_fields
from functools import partial
from typing import Any

from quorate.base.values import payloads
from quorate.chaos.simulation.bugs.patching import (
    Patch,
    constant,
    planted,
    replace,
    replace_command,
    wrap,
)
from quorate.cluster.state_machine.memory import quota
from quorate.cluster.state_machine.scheduling.commands import Register
from quorate.cluster.state_machine.state import State
from quorate.cluster.state_machine.tasks import uploads
from quorate.cluster.state_machine.uploads import changes
from quorate.cluster.state_machine.uploads.changes import AddChunk
from quorate.cluster.state_machine.uploads.records import Upload, Uploads
from tests.workloads.skipped_sections import skip_sections


def _changing(kind: type[Any], fields: Callable[[State, Any], dict[str, Any]]) -> Patch:
    """Apply commands of *kind* with other *fields*."""

    def make(handle: Any) -> Any:
        return lambda state, command: handle(state, with_fields(command, **fields(state, command)))

    return partial(replace_command, kind=kind, make=make)


def _wrapping(owner: Any, name: str, wrapper: Callable[..., Any]) -> Patch:
    """Replace a function by *wrapper*, whose first argument is that function."""
    return partial(wrap, owner=owner, name=name, wrapper=wrapper)


def _renumbered(
    choose: Callable[[int, int], int], state: State, command: AddChunk
) -> dict[str, Any]:
    upload = state.of(Uploads).by_name.get((command.owner, command.upload_id))
    return {"number": choose(command.number, len(upload.chunks) if upload else 0)}


def _of_any_owner(find: Any, state: State, _owner: str, ticket: bytes) -> Upload | None:
    matching = (found for found in state.of(Uploads) if find(state, found.owner, ticket) is found)
    return next(matching, None)


def _of_any_content(_find: Any, state: State, owner: str, ticket: bytes) -> Upload | None:
    return state.of(Uploads).by_name.get((owner, payloads.read_ticket(ticket)[0]))


def _copied(_take: Any, *args: Any) -> payloads.Payload | None:
    upload = uploads.find(*args)
    return upload and payloads.of_chunks(upload.chunks)


def _claim_any_chunk(claim: Any, state: State, need: int, **kwargs: Any) -> Any:
    return claim(state, need, **kwargs | ({"stored": 0} if "chunk" in kwargs["what"] else {}))


def _comparing(*, is_same: bool) -> Patch:
    return _wrapping(
        payloads,
        "is_same",
        lambda compare, kept, given: is_same if payloads.is_large(kept) else compare(kept, given),
    )


def _refuse_results(stack: ExitStack) -> None:
    replace(stack, changes, "_exempt_task", constant(None))


# Each has the bug's name, the rule that it breaks, and its patch.
_BUGS: tuple[tuple[str, str, Patch], ...] = (
    (
        "chunks-doubled",
        "a repeated chunk changes nothing",
        _changing(AddChunk, partial(_renumbered, max)),
    ),
    ("chunks-skipped", "an upload has no gaps", _changing(AddChunk, partial(_renumbered, min))),
    (
        "chunks-reversed",
        "chunks keep their order",
        _wrapping(payloads, "of_chunks", lambda join, chunks: join(chunks[::-1])),
    ),
    ("uploads-kept", "unused uploads expire", _changing(AddChunk, lambda *_: {"kept_ms": 1 << 40})),
    (
        "uploads-expire-early",
        "an upload is kept for its time",
        _changing(AddChunk, lambda *_: {"kept_ms": 500}),
    ),
    (
        "uploads-of-others",
        "only its owner uses an upload",
        _wrapping(uploads, "find", _of_any_owner),
    ),
    (
        "tickets-unchecked",
        "a ticket stands for one content",
        _wrapping(uploads, "find", _of_any_content),
    ),
    ("uploads-reused", "an upload is used once", _wrapping(uploads, "take", _copied)),
    (
        "uploads-beyond-quota",
        "the disk quota limits uploads",
        _wrapping(quota, "claim_bytes", _claim_any_chunk),
    ),
    ("large-results-refused", "results are always accepted", _refuse_results),
    ("large-repeats-refused", "a submission can be repeated", _comparing(is_same=False)),
    ("large-conflicts-missed", "an id stands for one content", _comparing(is_same=True)),
    (
        "any-worker-takes-large",
        "only suitable workers get large data",
        _changing(Register, lambda *_: {"takes_large": True}),
    ),
    (
        "uploads-lost-in-snapshots",
        "a snapshot holds the uploads",
        partial(skip_sections, name="uploads"),
    ),
)
for _name, _rule, _patch in _BUGS:
    planted(_name, _rule, profile="uploads", group="uploads")(_patch)

"""Planted bugs in the archive: in lookups, searches and removals, and in the bodies of its rows."""

from __future__ import annotations

from contextlib import ExitStack
from copy import copy
from typing import Any

from quorate.chaos.simulation.bugs.patching import constant, planted, replace, wrap, wrap_command
from quorate.cluster import codec
from quorate.cluster.bodies import collector
from quorate.cluster.bodies.live_list import LiveList
from quorate.cluster.bodies.manifests import ManifestIndex
from quorate.cluster.bodies.store import BodyStore
from quorate.cluster.snapshots import copies
from quorate.cluster.state_machine.archive import blocks, lookups, summaries, terms
from quorate.cluster.state_machine.archive.records import NEVER, Archive, ArchiveSection
from quorate.cluster.state_machine.archiving import removals, sealing
from quorate.cluster.state_machine.idempotency.records import Keys
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.operations import archived_tasks
from quorate.cluster.state_machine.state import State

_PROFILE = "archive"
_FULL = "full-archive"


@planted(
    "stale-rows-accepted", removes="a row counts only while its block has it", profile=_PROFILE
)
def _stale_rows_accepted(stack: ExitStack) -> None:
    def carried(state: State, name: str) -> list[Any]:
        looked_up = state.of(Archive).looked_up
        return list(looked_up[name].rows) if name in looked_up else []

    replace(stack, lookups, "carried_rows", lambda _original: carried)


@planted("newer-blocks-unchecked", removes="a lookup covers only older blocks", profile=_PROFILE)
def _newer_blocks_unchecked(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        return lambda state, name: name not in state.of(Archive).looked_up and original(state, name)

    replace(stack, lookups, "is_undecided", make)


@planted("dated-ids-taken-for-new", removes="an old UUIDv7 is looked up", profile=_PROFILE)
def _dated_ids_taken_for_new(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        return lambda state, name: not terms.is_dated(name) and original(state, name)

    replace(stack, lookups, "is_undecided", make)


@planted("pages-dropped-early", removes="an index page goes with its last block", profile=_PROFILE)
def _pages_dropped_early(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        return lambda self, first, _last: original(self, first, first)

    replace(stack, ArchiveSection, "has_any", make)


@planted("terms-not-indexed", removes="the index has the terms of all rows", profile=_PROFILE)
def _terms_not_indexed(stack: ExitStack) -> None:
    replace(stack, terms, "of_tasks", lambda original: lambda tasks: original(tasks[:1]))


@planted("archived-keys-dropped", removes="archived keys last for their time", profile=_PROFILE)
def _archived_keys_dropped(stack: ExitStack) -> None:
    def seal_keys(original: Any, state: State) -> None:
        original(state)
        block = state.of(Archive).blocks[state.of(Archive).newest_block]
        block.created = 0, block.created[1] - state.of(Keys).retention_ms + 1_000

    wrap(stack, sealing, "_seal_keys", seal_keys)


@planted("expired-keys-return", removes="an expired key stays expired", profile=_PROFILE)
def _expired_keys_return(stack: ExitStack) -> None:
    replace(stack, Keys, "expiry_ms", lambda _original: lambda self, ms: ms + self.retention_ms)


@planted("actions-skip-the-archive", removes="bulk actions reach old tasks", profile=_PROFILE)
def _actions_skip_the_archive(stack: ExitStack) -> None:
    replace(stack, archived_tasks, "may_match", constant(value=False))


@planted("rows-expire-early", removes="an archived task keeps its retention", profile=_PROFILE)
def _rows_expire_early(stack: ExitStack) -> None:
    replace(stack, blocks, "expiry_of", lambda original: lambda task: original(task) - 2_000)


@planted("rows-never-expire", removes="an archived task expires", profile=_PROFILE)
def _rows_never_expire(stack: ExitStack) -> None:
    def in_a_day(original: Any, task: Any) -> int:
        # `NEVER` would mark the task as a kept child, and sealing would leave it out of the block.
        return min(original(task) + 86_400_000, NEVER)

    wrap(stack, blocks, "expiry_of", in_a_day)


@planted("blocks-not-rewritten", removes="a removed row leaves its block", profile=_PROFILE)
def _blocks_not_rewritten(stack: ExitStack) -> None:
    def take_out(original: Any, state: State, block: Any, taken: Any) -> None:
        original(state, block, taken)
        if block.count:
            with summaries.changing(state, block):
                block.rewrite_ms = NEVER

    wrap(stack, summaries, "take_out", take_out)


@planted("stale-removals-applied", removes="a changed block is read again", profile=_PROFILE)
def _stale_removals_applied(stack: ExitStack) -> None:
    def remove(original: Any, state: State, command: removals.RemoveArchived) -> Any:
        counts = {number: block.count for number, block in state.of(Archive).blocks.items()}
        changes = [old._replace(rows_before=counts.get(old.block, 0)) for old in command.changes]
        return original(state, removals.RemoveArchived(tuple(changes), command.why))

    wrap_command(stack, removals.RemoveArchived, remove)


@planted("archive-evicted-early", removes="only a full disk evicts archived tasks", profile=_FULL)
def _archive_evicted_early(stack: ExitStack) -> None:
    def make(original: Any) -> Any:
        return lambda state: original(state) + state.of(Archive).task_bytes

    replace(stack, disk_quota, "excess", make)


@planted("archived-bodies-collected", removes="a manifest keeps its bodies", profile=_PROFILE)
def _archived_bodies_collected(stack: ExitStack) -> None:
    def kept(_self: Any, bodies: Any, lists: Any) -> Any:
        return collector._needed(bodies, lists)

    replace(stack, collector.Collector, "_kept", lambda _original: kept)


@planted(
    "archived-bodies-not-fetched",
    removes="a follower fetches the bodies of a snapshot's manifests",
    profile="restored-archive",
)
def _archived_bodies_not_fetched(stack: ExitStack) -> None:
    _complete_without_manifests(stack, in_transfers=True)


@planted("archived-bodies-not-repaired", removes="a repair reads the manifests", profile=_PROFILE)
def _archived_bodies_not_repaired(stack: ExitStack) -> None:
    _complete_without_manifests(stack, in_transfers=False)


@planted("backups-without-archive", removes="a backup has the bodies of rows", profile=_PROFILE)
def _backups_without_archive(stack: ExitStack) -> None:
    replace(stack, copies, "LiveList", lambda original: lambda: _without_manifests(original()))


@planted(
    "archived-bodies-left-out",
    removes="a snapshot carries the unwritten bodies of archived tasks",
    profile=_PROFILE,
)
def _archived_bodies_left_out(stack: ExitStack) -> None:
    replace(stack, codec, "_unwritten_of_archive", constant([]))


def _complete_without_manifests(stack: ExitStack, *, in_transfers: bool) -> None:
    """Ignore manifests in snapshot transfers, which pass `first`, or else in repairs."""

    def make(original: Any) -> Any:
        return lambda self, live, first=None: original(
            self, _without_manifests(live) if bool(first) == in_transfers else live, first=first
        )

    replace(stack, BodyStore, "complete", make)


def _without_manifests(live: LiveList) -> LiveList:
    stripped = copy(live)
    stripped.archived = ManifestIndex(())
    return stripped

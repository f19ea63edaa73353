"""The archive as a part of the state: its snapshot sections, its timers, and `SetArchive`."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, ClassVar

from quorate.base.values.rule_versions import ARCHIVE_FROM
from quorate.cluster.state_machine.archive import rows, summaries
from quorate.cluster.state_machine.archive.index import IndexPage
from quorate.cluster.state_machine.archive.records import (
    DEFAULT_SETTINGS,
    Archive,
    ArchiveSection,
    ArchiveSettings,
    Block,
    Staged,
)
from quorate.cluster.state_machine.archiving import removals, sealing
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.descriptions import all_fields
from quorate.cluster.state_machine.layouts import Layout
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.parts import (
    Clock,
    Contents,
    Loading,
    Part,
    Row,
    Section,
    TablesSection,
    Timer,
    Urgency,
    batches,
)
from quorate.cluster.state_machine.records.tables import Tables
from quorate.cluster.state_machine.registry import UPKEEP, handles
from quorate.cluster.state_machine.scope import all_queues
from quorate.cluster.state_machine.state import State

_BLOCKS = Layout(Block, last={})
_PACKED_PAGE_BYTES = 80  # The estimated size of an `IndexPage` in a snapshot, without its filter.


@dataclass(frozen=True, slots=True)
class SetArchive(Command[Noted]):
    """Put the leader's settings for the archive into the state."""

    op: ClassVar[str] = "set_archive"
    settings: ArchiveSettings


@handles(
    SetArchive, code=57, since=ARCHIVE_FROM, traffic=UPKEEP, scope=all_queues, describe=all_fields
)
def set_archive(state: State, command: SetArchive) -> Noted:
    """Use the settings from now on. Existing indexes keep their number of buckets."""
    if state.machine_version < ARCHIVE_FROM or state.of(Archive).settings == command.settings:
        return Noted(is_news=False)
    state.of(Archive).settings = command.settings
    return Noted(is_news=True)


def _dump_head(state: State) -> Contents:
    archive = state.of(Archive)
    if archive.settings == DEFAULT_SETTINGS and not (archive.newest_block or any(archive.cursors)):
        return
    yield (
        tuple(archive.settings),
        archive.newest_block,
        archive.highest_dated_id,
        tuple(archive.cursors),
        [
            (section, staged.size, [*staged.sort_keys.items()])
            for section, staged in archive.staged.items()
        ],
        [
            (number, section.names.width, section.dated_ids.highest, section.names.swept)
            for number, section in archive.sections.items()
        ],
        # Left out unless it is set, so that the section stays as older versions write it.
        *([archive.paused_until_ms] if archive.paused_until_ms else []),
    )


def _load_head(loading: Loading, settings: Row, *values: Any) -> None:
    archive = loading.state.of(Archive)
    archive.settings = ArchiveSettings(*settings)
    archive.newest_block, archive.highest_dated_id, archive.cursors[:] = values[:3]
    staged_rows, sections, *later = values[3:]
    archive.paused_until_ms = later[0] if later else 0
    for number, size, sort_keys in staged_rows:
        staged = archive.staged[number] = Staged()
        staged.size, staged.sort_keys = size, dict(sort_keys)
    for number, width, highest, swept in sections:
        section = archive.sections[number] = ArchiveSection(width)
        section.dated_ids.highest = highest
        for index in section.indexes:
            index.swept = swept


def _dump_buckets(state: State) -> Contents:
    buckets = (
        (section_number, at, number, bytes(bucket.postings), tuple(bucket.pages))
        for section_number, section in state.of(Archive).sections.items()
        for at, index in enumerate(section.indexes)
        for number, bucket in index.buckets.items()
    )
    return batches(buckets, _bucket_bytes)


def _bucket_bytes(row: Row) -> int:
    *_, postings, pages = row
    return len(postings) + sum([len(page.bloom) + _PACKED_PAGE_BYTES for page in pages])


def _load_bucket(loading: Loading, row: Row) -> None:
    section, at, number, postings, pages = row
    summaries.count_indexes(loading.state, section, -1)
    index = loading.state.of(Archive).sections[section].indexes[at]
    bucket = index.open(number)
    bucket.postings, bucket.pages = bytearray(postings), [IndexPage(*page) for page in pages]
    index.count(bucket, 1)
    summaries.count_indexes(loading.state, section, 1)


def _dump_blocks(state: State, _tables: Tables) -> Contents:
    for blocks in batches(state.of(Archive).blocks.values(), lambda block: block.memory):
        yield _BLOCKS.rows(
            state,
            blocks,
            classes=lambda counts: [*counts.items()],
            gone=lambda bits: bits.to_bytes((bits.bit_length() + 7) // 8),
        )


def _load_block(loading: Loading, row: Row) -> None:
    number, section, body, manifest, sizes, count, classes, *rest, gone = row
    sizes = {loading.intern(queue): size for queue, size in sizes.items()}
    classes = {rows.task_class(*values): tasks for values, tasks in classes}
    block = Block(number, section, body, manifest, sizes, count, classes, *rest)
    block.gone = int.from_bytes(gone)
    summaries.add(loading.state, block)


def _load_last_run(loading: Loading, row: Row) -> None:
    schedule, (task_id, status) = row
    loading.state.of(Archive).last_runs[schedule] = task_id, TaskStatus(status)


def _load_awaited(loading: Loading, row: Row) -> None:
    key, dependency = row
    loading.state.of(Archive).awaited[key] = dependency


def _load_rows_with(load: Callable[[Loading, Row], None]) -> Callable[..., None]:
    """Load each row of a section. The snapshot's header has counted its memory already."""

    def load_all(loading: Loading, *loaded: Row) -> None:
        state = loading.state
        counted = state.bytes_used, state.bytes_ended
        for row in loaded:
            load(loading, row)
        state.bytes_used, state.bytes_ended = counted

    return load_all


ARCHIVE = Part(
    records=Archive,
    sections=(
        Section("archive", _dump_head, _load_head, is_before_tasks=True),
        # Later sections of the tables need the queues that only have archived tasks.
        TablesSection("blocks", _dump_blocks, _load_rows_with(_load_block)),
        Section("archive_index", _dump_buckets, _load_rows_with(_load_bucket)),
        Section(
            "last_runs",
            lambda s: batches(s.of(Archive).last_runs.items()),
            _load_rows_with(_load_last_run),
        ),
        Section(
            "awaited",
            lambda s: batches(s.of(Archive).awaited.items()),
            _load_rows_with(_load_awaited),
        ),
    ),
    free=None,
    timers=(
        Timer(Clock.CLUSTER, sealing.next_urgent_ms, sealing.run_urgent, Urgency.URGENT),
        Timer(Clock.WALL, sealing.next_ms, sealing.run_due, Urgency.BACKGROUND),
        Timer(Clock.WALL, sealing.next_keys_end_ms, sealing.drop_keys),
        Timer(Clock.WALL, removals.next_ms, lambda _state: False),  # The leader does the work.
    ),
)

"""Rebuilds the *lost* bodies of the archive (no member has them) from intact blocks.

This works for a block's manifest and for a page of the index, and deletes no task. A block is also
rewritten early if a deleted row may refer to a lost body: until then, backups are incomplete.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from typing import ClassVar

from quorate.base.values.payloads import Stored
from quorate.base.values.rule_versions import BOUNDED_BLOCKS_FROM
from quorate.cluster.state_machine.archive import blocks, damage, lookups, rows, summaries, terms
from quorate.cluster.state_machine.archive.index import IndexPage
from quorate.cluster.state_machine.archive.records import KEYS, Archive, Block
from quorate.cluster.state_machine.archiving import removals
from quorate.cluster.state_machine.commands import Command, Noted
from quorate.cluster.state_machine.queries import Query
from quorate.cluster.state_machine.registry import UPKEEP, answers, handles
from quorate.cluster.state_machine.scope import Hides, all_queues
from quorate.cluster.state_machine.state import State


@dataclass(frozen=True, slots=True)
class RebuildPage(Command[Noted]):
    """Store the postings of the first blocks of a lost page. The page then has only the others."""

    op: ClassVar[str] = "rebuild_page"
    section: int
    index: int  # Its position in `ArchiveSection.indexes`.
    bucket: int
    page: int  # The number of its body.
    first_block: int
    last_block: int
    postings: bytes


def _describe(command: RebuildPage) -> dict[str, int]:
    return {name: getattr(command, name) for name in ("page", "first_block", "last_block")}


@handles(
    RebuildPage,
    code=64,
    since=BOUNDED_BLOCKS_FROM,
    traffic=UPKEEP,
    scope=all_queues,
    describe=_describe,
)
def rebuild_page(state: State, command: RebuildPage) -> Noted:
    """Change nothing if the page has gone or has been shortened since the leader read it."""
    section = state.of(Archive).sections.get(command.section)
    if section is None:
        return Noted(is_news=False)
    index = section.indexes[command.index]
    bucket = index.buckets.get(command.bucket)
    for at, page in enumerate(bucket.pages if bucket else ()):
        if (page.body.number, page.first_block) == (command.page, command.first_block):
            summaries.count_indexes(state, command.section, -1)
            index.rebuild(
                command.bucket, at, command.last_block, command.postings, state.store_outside
            )
            summaries.count_indexes(state, command.section, 1)
            return Noted(is_news=True)
    return Noted(is_news=False)


@dataclass(frozen=True, slots=True)
class PlanRepairs(Query[Command[Noted] | None]):
    """The next repair, given the bodies that no member has."""

    lost: Callable[[], Collection[Stored]]
    is_paused: Callable[[int], bool]  # Whether to leave out this block.


@answers(PlanRepairs, scope=all_queues, hides=Hides.NOTHING)
def plan_repairs(state: State, query: PlanRepairs) -> Command[Noted] | None:
    """Rewrite blocks first, and then rebuild pages of the index. Raises `BlockFailed`."""
    archive, lost = state.of(Archive), query.lost()
    ranges = damage.ranges_of(lost)
    due = (
        block
        for block in archive.blocks.values()
        if block.manifest is not None and block.body not in lost
        if block.manifest.body in lost
        or (block.number in archive.to_rewrite and damage.may_refer_to(block, ranges))
    )
    plan = removals.PlanRemovals(lost=(), is_paused=query.is_paused)
    command = removals.expire(state, plan, due, rewrites=True)
    if command is None and state.machine_version >= BOUNDED_BLOCKS_FROM:
        return next(_rebuilt_pages(state, lost), None)
    return command


def _rebuilt_pages(state: State, lost: Collection[Stored]) -> Iterator[RebuildPage]:
    for number, section in state.of(Archive).sections.items():
        for at, index in enumerate(section.indexes):
            for bucket_number, bucket in index.buckets.items():
                for page in bucket.pages:
                    if page.body not in lost:
                        continue
                    batch, last = _next_blocks(state, number, page, lost)
                    if last < page.first_block:
                        continue  # It waits until an operator deletes the lost block.
                    postings = b"".join(
                        index.postings_in(bucket_number, _terms(state, block, at), block.number)
                        for block in batch
                    )
                    place = number, at, bucket_number, page.body.number
                    yield RebuildPage(*place, page.first_block, last, postings)


def _next_blocks(
    state: State, section: int, page: IndexPage, lost: Collection[Stored]
) -> tuple[list[Block], int]:
    """The blocks of *page* that one step reads, and up to which number they are complete."""
    batch, size = list[Block](), 0
    for block in state.of(Archive).sections[section].blocks.after(page.first_block - 1):
        if block.number > page.last_block:
            break
        if block.body in lost or size >= removals.BYTES_MAX:
            return batch, block.number - 1
        batch.append(block)
        size += block.body.size
    return batch, page.last_block


def _terms(state: State, block: Block, index: int) -> list[str]:
    """At least the terms that sealing has put into this index for the rows that are left."""
    remaining = [row for at, row in enumerate(blocks.read(state, block).rows) if block.has(at)]
    if block.section == KEYS:
        names = [terms.KEY_PREFIX + lookups.key_of_row(row).slot for row in remaining]
        search_terms = []
    else:
        tasks = [rows.unpack(row) for row in remaining]
        names, search_terms = [task.id for task in tasks], terms.of_tasks(tasks)
    dated_ids = [name for name in names if terms.is_dated(name)]
    return (dated_ids, names, search_terms)[index]  # In the order of `ArchiveSection.indexes`.

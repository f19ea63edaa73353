"""Checks the archive's counters and indexes against a full scan of its blocks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from itertools import pairwise

from quorate.cluster.state_machine.archive import index as archive_index
from quorate.cluster.state_machine.archive import summaries
from quorate.cluster.state_machine.archive.records import DEAD, KEYS, NEVER, Archive, ArchiveSection
from quorate.cluster.state_machine.state import State


def check(state: State) -> Iterator[str]:
    """Yield a message for each derived value that is wrong."""
    archive = state.of(Archive)
    blocks = [block for block in archive.blocks.values() if block.section != KEYS]
    key_blocks = [block for block in archive.blocks.values() if block.section == KEYS]
    dead = [block for block in blocks if block.section == DEAD]
    evictable = [block for block in blocks if not summaries.is_protected(state, block.section)]
    sizes = [Counter({(b.section == DEAD, q): n for q, n in b.sizes.items()}) for b in evictable]
    pages = sorted([(page, block.number) for block in blocks for page in block.pages])
    stored = [block.body.size for block in key_blocks] + [sum(b.sizes.values()) for b in blocks]
    stored += [page.body.size for section in archive.sections.values() for page in _pages(section)]
    due = sorted([block.due for block in blocks if block.due[0] != NEVER])
    to_rewrite = [block.number for block in blocks if block.rewrite_ms < NEVER]
    pairs = {
        "tasks": (archive.tasks, sum([block.count for block in blocks])),
        "keys": (archive.keys, sum([block.count for block in key_blocks])),
        "classes": (archive.classes, sum([Counter(block.classes) for block in blocks], Counter())),
        # The -1 makes an empty block fail too: it must have been dropped.
        "counts": ([b.count for b in blocks], [sum(b.classes.values()) or -1 for b in blocks]),
        "sizes": (archive.sizes, sum(sizes, Counter())),
        "bytes": (archive.task_bytes + archive.key_bytes, sum(stored)),
        "memory": (archive.task_memory + archive.key_memory, bytes_used(state)),
        "times": ([block.due for block in archive.due], due),
        "rewrites": (sorted(archive.to_rewrite), to_rewrite),
        "pages": ([(page.number, b.number) for page in archive.pages for b in page.blocks], pages),
        "dead letters": ([*archive.dead], dead),
        "overlaps": ([a for a, b in pairwise(dead) if a.sort_keys[1] >= b.sort_keys[0]], []),
    }
    for name, (found, expected) in pairs.items():
        if found != expected:
            yield f"the archive's {name} are {found}, expected {expected}"


def bytes_used(state: State) -> int:
    """The memory of all summaries and indexes."""
    size = sum([block.memory for block in state.of(Archive).blocks.values()])
    for section in state.of(Archive).sections.values():
        buckets = [bucket for index in section.indexes for bucket in index.buckets.values()]
        size += sum([archive_index.BUCKET_BYTES + len(bucket.postings) for bucket in buckets])
        size += sum([archive_index.PAGE_BYTES + len(page.bloom) for page in _pages(section)])
    return size


def _pages(section: ArchiveSection) -> Iterator[archive_index.IndexPage]:
    for index in section.indexes:
        for bucket in index.buckets.values():
            yield from bucket.pages

"""A worker keeps the steps of suspended tasks, within a limit."""

from __future__ import annotations

import pytest

from quorate.worker.steps.core.journal import Journal, JournalCache


def page(name, after, size=5_000):
    step = {"name": name, "kind": "function", "status": "completed", "added": 1, "position": 1}
    steps = [{**step, "result": "x" * size}]
    return {"steps": steps, "after": after, "next": name, "more": False, "restarts": 0}


def journal(size=5_000):
    made = Journal()
    made.read(page("a", None, size))
    return made


@pytest.mark.parametrize(
    ("after", "names", "is_complete"), [("a", "ab", True), (None, "b", True), ("other", "", False)]
)
def test_a_lease_continues_only_the_journal_with_its_cursor(after, names, is_complete):
    cache = JournalCache()
    cache.keep("t", journal())

    taken, has_all = cache.take("t", page("b", after))

    assert ("".join(taken.steps), has_all) == (names, is_complete)


def test_a_full_cache_drops_the_oldest_journal():
    cache = JournalCache(bytes_max=12_000)
    for task_id in "xyz":
        cache.keep(task_id, journal())

    assert [cache.take(task_id, page("b", "a"))[1] for task_id in "xyz"] == [False, True, True]


@pytest.mark.parametrize(("size", "is_kept"), [(1, True), (20_000, False)])
def test_a_journal_is_kept_if_it_fits(size, is_kept):
    assert JournalCache(bytes_max=12_000).keep("t", journal(size)) == is_kept


def test_a_journal_with_only_open_steps_is_not_kept():
    sleeping, first = Journal(), page("a", None)
    first["steps"][0] |= {"kind": "sleep", "status": "open", "position": None, "result": None}
    sleeping.read(first)

    assert not JournalCache().keep("t", sleeping)

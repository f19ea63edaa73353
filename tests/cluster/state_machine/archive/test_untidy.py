"""Searches and groups in a history that ends out of order, compared with a plain list of it."""

import asyncio
import json
from collections import Counter
from dataclasses import replace
from random import Random
from typing import NamedTuple, get_args

import msgpack
import pytest

from quorate.base.values.new_task import NewTask, Notify
from quorate.base.values.payloads import JSON, MSGPACK
from quorate.cluster.replication.body_reads import BodyReads
from quorate.cluster.state_machine import search_cache
from quorate.cluster.state_machine.archive import block_reader, blocks, rows
from quorate.cluster.state_machine.archive.records import ArchiveSettings
from quorate.cluster.state_machine.archive.search import Search
from quorate.cluster.state_machine.bodies import Bodies, BodiesMissing
from quorate.cluster.state_machine.model import FAILED
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches import causes, queries
from quorate.cluster.state_machine.read_only.searches.causes import ListCauses
from quorate.cluster.state_machine.read_only.searches.queries import GetSearched, ListTasks, Order
from quorate.cluster.state_machine.records.error_filters import ErrorFilter
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.tasks.commands import Complete, DeleteTask, Fail, Retry, Submit
from tests.cluster.state_machine.archive.archiving import Archiving
from tests.cluster.state_machine.archive.test_equivalence import listed

BANK = "the bank answered HTTP …"


class Plain(NamedTuple):
    id: str
    order: int
    queue: str
    tenant: str
    code: str | None


def history(count):
    """Returns a driver and the plain tasks, newest first. A tenth of them is still in memory."""
    dice, driver = Random(1), Archiving(ArchiveSettings(32, 1_000, 60_000, 4, 16))
    choices = (range(150), ("open", "hidden"), ("ann", "bob", "eve"), (None, "402", "503"))
    tasks = [Plain(f"t{n}", *map(dice.choice, choices)) for n in range(count)]
    news = []
    for task in tasks:
        data = {"order": task.order, "note": "x" * dice.choice((0, 0, 600))}
        body = dice.choice(((json.dumps(data).encode(), JSON), (msgpack.packb(data), MSGPACK)))
        news.append(NewTask.of(task.id, "t", *body, queue=task.queue, tenant=task.tenant))
    driver.worker(slots=count, queues=("open", "hidden"))
    driver.do(Submit(tuple(news)))
    ends = [
        Fail(each.id, driver.token(each.id), BANK.replace("…", each.code), retry=False)
        if each.code
        else Complete(each.id, driver.token(each.id), b"")
        for each in dice.sample(tasks, count)
    ]
    driver.entry(*ends[count // 10 :])
    driver.after(1_000)
    driver.entry(*ends[: count // 10])
    return driver, tasks[::-1]


@pytest.fixture(scope="module")
def large():
    return history(1_000)


@pytest.fixture
def untidy(large):
    large[0].machine.state.search_cache.entries.clear()
    return large


@pytest.fixture(autouse=True)
def short_steps(monkeypatch):
    for module in (queries, block_reader, causes):
        monkeypatch.setattr(module, "EXAMINED_MAX", 100)


def calls_of(monkeypatch, module, name):
    calls, original = [], getattr(module, name)
    monkeypatch.setattr(module, name, lambda *given: calls.append(given) or original(*given))
    return calls


def ids(tasks):
    return [task.id for task in tasks]


def counts(shares):
    return Counter((each.cause.variant, tenant) for each in shares for tenant in each.tenants)


def plain_counts(tasks):
    return Counter((task.code, task.tenant) for task in tasks if task.code)


SEARCHES = pytest.mark.parametrize(
    ("wanted", "matches"),
    [
        (TaskFilter(), lambda _task: True),
        (TaskFilter(arguments=(("order", "14"),)), lambda task: task.order == 14),
        (TaskFilter(text="14"), lambda task: "14" in str(task.order)),
        (TaskFilter(tenant="ann"), lambda task: task.tenant == "ann"),
        (TaskFilter(error=ErrorFilter(BANK)), lambda task: task.code),
        (TaskFilter(error=ErrorFilter(BANK, "503")), lambda task: task.code == "503"),
    ],
)


@pytest.mark.slow
@SEARCHES
def test_lists_and_groups_agree_with_a_plain_scan_whoever_has_asked_before(untidy, wanted, matches):
    driver, tasks = untidy
    for sees in ("open".__eq__, None, "hidden".__eq__):
        expected = [each for each in tasks if matches(each) and (not sees or sees(each.queue))]

        assert ids(listed(driver, ListTasks(wanted, sees=sees))) == ids(expected)
        assert counts(listed(driver, ListCauses(wanted, sees=sees))) == plain_counts(expected)


@pytest.mark.parametrize("queue", ["open", "hidden"])
@pytest.mark.parametrize("order", get_args(Order))
def test_each_order_lists_only_the_queues_that_the_reader_sees(untidy, order, queue):
    driver, tasks = untidy
    expected = [
        each for each in tasks if each.queue == queue and (each.code or order != "last_failed")
    ]

    found = listed(driver, ListTasks(order=order, sees=queue.__eq__))

    assert sorted(ids(found)) == sorted(ids(expected))


@SEARCHES
def test_a_deletion_takes_what_was_listed_and_the_groups_follow(wanted, matches):
    driver, tasks = history(150)
    listed(driver, ListTasks(wanted))
    listed(driver, ListCauses())

    driver.do(ActOnTasks("o", OperationKind.DELETE, wanted))

    left = [each for each in tasks if not matches(each)]
    assert listed(driver, ListTasks(wanted)) == []
    assert ids(listed(driver, ListTasks())) == ids(left)
    assert counts(listed(driver, ListCauses())) == plain_counts(left)


def test_a_search_reads_each_block_once_and_only_a_few_in_a_step(untidy, monkeypatch):
    driver, wanted = untidy[0], TaskFilter(tenant="ann")
    reads = calls_of(monkeypatch, blocks, "read")

    driver.machine.answer(ListTasks(wanted))
    assert len(reads) <= 3

    listed(driver, ListTasks(wanted))
    assert len(reads) == len(driver.archive.blocks)


def test_a_search_for_a_number_unpacks_only_the_rows_that_have_it(untidy, monkeypatch):
    unpacked = calls_of(monkeypatch, rows, "unpack")

    found = listed(untidy[0], ListTasks(TaskFilter(text="149")))

    assert 0 < len(unpacked) < 3 * len(found)


def test_the_second_person_who_groups_reads_no_block_and_no_error(untidy, monkeypatch):
    first = listed(untidy[0], ListCauses())
    work = calls_of(monkeypatch, blocks, "read"), calls_of(monkeypatch, causes, "cause_of")

    assert counts(listed(untidy[0], ListCauses(TaskFilter(finished_from_ms=1)))) == counts(first)
    assert work == ([], [])


def test_a_period_leaves_out_cached_blocks(untidy):
    driver, _ = untidy
    listed(driver, ListCauses())
    wanted = TaskFilter(FAILED, finished_from_ms=driver.wall_ms)

    assert counts(listed(driver, ListCauses(wanted))).total() == len(
        listed(driver, ListTasks(wanted))
    )


@pytest.mark.slow
def test_a_tiny_cache_gives_the_same_answers_and_keeps_only_the_last_filter(untidy, monkeypatch):
    driver, tasks = untidy
    monkeypatch.setattr(search_cache, "bytes_max", lambda _quota: 20_000)

    assert ids(listed(driver, ListTasks())) == ids(tasks)
    assert counts(listed(driver, ListCauses())) == plain_counts(tasks)
    assert sum(each.size for each in driver.machine.state.search_cache.entries.values()) <= 20_000


def test_a_cursor_goes_on_at_a_node_that_has_not_searched_yet(untidy):
    driver, tasks = untidy

    assert ids(listed(driver, ListTasks(cursor=602))) == ids(tasks[400:])  # The worker has 1.
    assert driver.machine.answer(GetSearched(602)) == 39


@pytest.mark.slow
async def test_five_people_at_once_get_their_answers_from_files(untidy, monkeypatch):
    driver, tasks = untidy
    files = driver.machine.state.bodies
    monkeypatch.setattr(driver.machine.state, "bodies", Bodies())

    async def load(bodies, **_):
        await asyncio.sleep(0)
        return {each: files.get(each) for each in bodies}

    async def whole(query):
        page = await BodyReads(driver.machine, load, tuple).answer(query, 1)
        return [*page[0], *(await whole(replace(query, cursor=page.next)) if page.next else ())]

    wanted = TaskFilter(tenant="ann", text="14")
    pages = await asyncio.gather(*map(whole, [ListTasks(wanted), ListCauses()] * 5))

    expected = [each.id for each in tasks if each.tenant == "ann" and "14" in str(each.order)]
    assert list(map(ids, pages[::2])) == [expected] * 5
    assert list(map(counts, pages[1::2])) == [plain_counts(tasks)] * 5


@pytest.mark.slow
def test_tasks_that_are_archived_between_two_steps_count_once():
    driver, tasks = history(300)
    first = driver.machine.answer(ListCauses())

    driver.after(1_000)

    rest = listed(driver, ListCauses(cursor=first.next))
    assert counts(first.shares + rest) == plain_counts(tasks)


@pytest.mark.parametrize("age_ms", [0, 1_000])
@pytest.mark.parametrize("change", [DeleteTask, Retry])
def test_an_error_leaves_the_caches_with_its_task(age_ms, change):
    driver = Archiving()
    driver.worker(slots=2)
    driver.submit("a", "b")
    driver.fail("a", error="private", retry=False)
    driver.fail("b", retry=False)
    driver.after(age_ms)
    state = driver.machine.state

    def cached():
        return repr([state.tables.listing.causes, *map(vars, state.search_cache.entries.values())])

    listed(driver, ListCauses())
    listed(driver, ListTasks())
    assert "private" in cached()

    driver.do(change("a"))

    assert "private" not in cached()


def test_lost_blocks_do_not_stop_a_search_and_are_searched_once_they_are_back(untidy):
    driver, tasks = untidy
    lost = {block.body: b"" for block in driver.archive.blocks.values()}
    pages = [driver.machine.answer(ListTasks(), lost)]

    while pages[-1].next is not None:
        pages.append(driver.machine.answer(ListTasks(cursor=pages[-1].next), lost))

    assert sum(len(page.tasks) for page in pages) == len(tasks) - driver.archive.tasks
    assert ids(listed(driver, ListTasks())) == ids(tasks)


def test_a_caller_that_does_not_stop_asks_for_only_a_few_blocks(untidy, monkeypatch):
    state = untidy[0].machine.state
    monkeypatch.setattr(state, "bodies", Bodies())

    with pytest.raises(BodiesMissing) as missing:
        state.answer(lambda *given: list(Search(*given).oldest_first(0)), TaskFilter(), {})

    assert len(missing.value.bodies) <= 3


def test_the_dead_letters_of_another_period_are_not_read(untidy, monkeypatch):
    reads = calls_of(monkeypatch, blocks, "read")

    assert listed(untidy[0], ListCauses(TaskFilter(finished_before_ms=1))) == reads == []


def test_a_notification_is_found_by_the_stored_result_in_its_data():
    driver = Archiving()
    driver.worker()
    driver.submit("a", notify=Notify("told", ("completed",)))
    result = json.dumps({"order": 7, "note": "x" * 600}).encode()
    driver.do(Complete("a", driver.token("a"), result, JSON))
    (told,) = driver.work_off()
    driver.after(1_000)

    assert driver.is_archived(told)
    assert ids(listed(driver, ListTasks(TaskFilter(arguments=(("order", "7"),))))) == [told]

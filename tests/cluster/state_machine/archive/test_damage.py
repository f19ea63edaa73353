"""What no member can read is deleted or rebuilt without being read."""

import pytest

from quorate.base.values.new_task import Idempotency
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine import packing
from quorate.cluster.state_machine.archive.records import DEAD, KEYS
from quorate.cluster.state_machine.archiving import removals
from quorate.cluster.state_machine.commands import Tick
from quorate.cluster.state_machine.erasing.erasures import EraseTenant
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.model import TaskStatus
from quorate.cluster.state_machine.operations.commands import ActOnTasks, CancelOperation
from quorate.cluster.state_machine.operations.queries import GetOperation
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.read_only.searches.queries import CountTasks, ListTasks
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.protocol.wire.ids import uuid7
from tests.cluster.state_machine.archive.archiving import TINY, Archiving, planned

DAMAGED = TaskFilter(is_damaged=True)
IDS = [f"t{number}" for number in range(8)]


def dead_letters(ids=IDS, *, rules=NEWEST_VERSION, tenant=None, **settings):
    """Blocks of two dead letters. The types are a and a, then a and b, and so on."""
    driver = Archiving(TINY._replace(**settings), rules=rules)
    driver.worker(slots=100)
    for number, id_ in enumerate(ids):
        options = {"idempotency": Idempotency(id_, b""), "meta": (("n", id_),), "tenant": tenant}
        driver.submit(id_, type="aaab"[number % 4], payload=b"%600d" % number, **options)
        driver.fail(id_, retry=False)
    driver.after(2_000)
    return driver, list(driver.archive.sections[DEAD].blocks)


def lose(driver, *bodies):
    """From now on, they read as empty, as they do for the leader."""
    driver.lost.update(bodies)
    for stored in bodies:
        driver.machine.state.bodies.add(stored, b"")


def act(driver, wanted, kind=OperationKind.DELETE):
    driver.do(ActOnTasks("o", kind, wanted))
    return driver.machine.answer(GetOperation("o"))


def left(driver):
    return [each for each in IDS if driver.find(each)]


@pytest.mark.parametrize("rules", [4, NEWEST_VERSION])
def test_deleting_all_tasks_drops_a_lost_block(rules):
    driver, blocks = dead_letters(rules=rules)
    lose(driver, blocks[1].body)

    operation = act(driver, TaskFilter())

    assert (driver.archive.tasks, operation.done) == (0, 6 if rules == 4 else 8)


@pytest.mark.parametrize(
    ("wanted", "kind", "is_dropped"),
    [
        (TaskFilter(TaskStatus.FAILED, "default"), OperationKind.DELETE, True),
        (TaskFilter(type="a"), OperationKind.DELETE, False),
        (TaskFilter(meta=(("n", "t2"),)), OperationKind.DELETE, False),
        (TaskFilter(created_before_ms=5), OperationKind.DELETE, False),
        (TaskFilter(), OperationKind.RETRY, False),
    ],
)
def test_a_lost_block_goes_only_if_all_its_tasks_are_meant(wanted, kind, is_dropped):
    driver, blocks = dead_letters()
    lose(driver, blocks[1].body)

    act(driver, wanted, kind)

    assert (blocks[1].number not in driver.archive.blocks) == is_dropped


def test_the_filter_selects_exactly_what_is_lost_and_no_lost_body_stays():
    driver, blocks = dead_letters()
    driver.submit("intact", "waiting", queue="other", payload=bytes(600))
    state = driver.machine.state
    in_block = packing.references_in(state.bodies.get(blocks[2].manifest.body))[0]
    keys = driver.archive.sections[KEYS].blocks.first
    lose(driver, blocks[0].body, in_block, keys.body, state.task("waiting").payload)
    counted = driver.machine.answer(
        CountTasks(OperationKind.DELETE, DAMAGED, lost=lambda: driver.lost)
    )

    operation = act(driver, DAMAGED)

    assert (counted.matching, operation.done) == (4, 4)
    assert left(driver) == ["t2", "t3", "t5", "t6", "t7"]
    assert (bool(driver.find("intact")), driver.find("waiting")) == (True, None)
    assert (keys.number in driver.archive.blocks, driver.archive.to_rewrite) == (False, {})


def test_without_damage_the_filter_selects_nothing():
    driver, _ = dead_letters()
    driver.submit("waiting", queue="other")

    assert (act(driver, DAMAGED).done, left(driver)) == (0, IDS)
    assert not DAMAGED.select(list(driver.machine.state.all_tasks()))


def test_a_cancelled_deletion_drops_no_block():
    driver, blocks = dead_letters()
    lose(driver, blocks[0].body)
    driver.entry(ActOnTasks("o", OperationKind.DELETE, DAMAGED))
    dropping = planned(driver.machine, driver.lost)[0]

    driver.entry(CancelOperation("o"), dropping)

    assert (dropping.op, driver.archive.tasks) == ("drop_blocks", len(IDS))


@pytest.mark.parametrize("rules", [4, NEWEST_VERSION])
def test_a_lost_manifest_is_written_again(rules):
    driver, blocks = dead_letters(rules=rules)
    bodies, old = driver.machine.state.bodies, blocks[1].manifest.body
    content = bodies.get(old)
    lose(driver, old)

    driver.settle()

    assert bodies.get(blocks[1].manifest.body) == content


def pages_of(driver):
    indexes = [index for section in driver.archive.sections.values() for index in section.indexes]
    return [page.body for each in indexes for one in each.buckets.values() for page in one.pages]


@pytest.mark.slow
@pytest.mark.parametrize("bytes_max", [1, 1 << 20], ids=["block by block", "at once"])
def test_a_lost_index_is_rebuilt_from_the_blocks(monkeypatch, bytes_max):
    monkeypatch.setattr(removals, "BYTES_MAX", bytes_max)
    ids = [*(uuid7(1_000 + number, number) for number in range(16)), *IDS]
    driver, _ = dead_letters(ids, page_postings=4)
    lose(driver, *pages_of(driver))
    assert not all(map(driver.find, ids))

    driver.settle()

    assert driver.lost.isdisjoint(pages_of(driver))
    for id_ in ids:
        (found,) = driver.machine.answer(ListTasks(TaskFilter(meta=(("n", id_),)))).tasks
        repeated = driver.submit("other", idempotency=Idempotency(id_, b""))
        assert (found.id, driver.task(id_).id, repeated.tasks[0][0]) == (id_, id_, id_)


def test_a_page_waits_for_its_lost_block_and_a_late_command_changes_nothing():
    driver, blocks = dead_letters(buckets=1, page_postings=4)
    page = driver.archive.sections[DEAD].names.buckets[0].pages[0].body
    lose(driver, page, blocks[1].body)
    (rebuilding,) = planned(driver.machine, driver.lost)
    driver.settle()
    assert (page in pages_of(driver), bool(driver.find("t0"))) == (True, True)
    assert not driver.do(rebuilding).is_news

    act(driver, DAMAGED)

    assert (page in pages_of(driver), left(driver)) == (False, IDS[:2] + IDS[4:])
    driver.do(ActOnTasks("all", OperationKind.DELETE, TaskFilter()))
    assert not driver.do(rebuilding).is_news


@pytest.mark.parametrize("first", [Tick(), BeginMaintenance()])
def test_a_lost_page_hides_no_task_from_an_erasure(first):
    driver, _ = dead_letters(tenant="acme", buckets=1, page_postings=4)
    lose(driver, *[page.body for page in driver.archive.sections[DEAD].terms.buckets[0].pages])

    driver.entry(first, EraseTenant("o", "acme"))
    driver.settle()
    driver.do(EndMaintenance())

    assert left(driver) == []

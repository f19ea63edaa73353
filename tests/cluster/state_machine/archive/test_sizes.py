"""Blocks, the leader's commands and snapshots are bounded by their encoded size."""

import pytest

from quorate.base.values.new_task import LEFT_OUT_BITS, NewTask, TypeOptions
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster import codec
from quorate.cluster.state_machine.archive import blocks
from quorate.cluster.state_machine.archiving import removals, sealing
from quorate.cluster.state_machine.archiving.removals import BlockFailed, PlanRemovals
from quorate.cluster.state_machine.commands import RaiseVersion, Refused
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.memory import disk_quota
from quorate.cluster.state_machine.operations import archived_tasks
from quorate.cluster.state_machine.operations.commands import ActOnTasks
from quorate.cluster.state_machine.operations.records import OperationKind
from quorate.cluster.state_machine.records.task_filter import TaskFilter
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.snapshot.writer import dump
from quorate.cluster.state_machine.tasks import part
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask, Submit
from tests.cluster.state_machine.archive.archiving import TINY, Archiving, planned
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import load, msgpacked

ROWS = 16
META_BYTES = 10_000


def meta_of(size):
    """Valid metadata of about *size* bytes in UTF-8."""
    return tuple((f"k{number}", "🙂" * 1_000) for number in range(-(-size // 4_000)))


class Measuring(Archiving):
    """Notes the size of the largest command."""

    largest = 0

    def entry(self, *commands):
        self.largest = max([self.largest, *(len(codec.pack_command(each)) for each in commands)])
        return super().entry(*commands)


def with_meta(rules):
    driver = Measuring(TINY._replace(block_rows=ROWS), rules=rules)
    driver.do(SetTypeOptions(("t",), (TypeOptions("t", meta=meta_of(META_BYTES)),)))
    driver.largest = 0
    return driver


def end(driver, count, name="t", **options):
    ids = [f"{name}{number}" for number in range(count)]
    driver.submit(*ids, left_out=LEFT_OUT_BITS["meta"], **options)
    driver.entry(*map(Cancel, ids))
    return ids


def archived(rules, count, **options):
    driver = with_meta(rules)
    ids = end(driver, count, **options)
    driver.after(2_000)
    return driver, ids


def block_sizes(driver):
    return [block.body.size for block in driver.archive.blocks.values()]


def lack(driver, size):
    """Set a disk quota that is about *size* bytes too small."""
    driver.entry(SetDiskQuota("n1", (disk_quota.used(driver.machine.state) - size) * 24 // 7))


@pytest.fixture
def small_commands(monkeypatch):
    """A block with more than eight rows is oversized."""
    monkeypatch.setattr(removals, "BYTES_MAX", 30_000)
    monkeypatch.setattr(removals, "REWRITTEN_BYTES_MAX", 100_000)


def test_a_block_ends_at_its_encoded_size_and_the_other_tasks_follow():
    driver, ids = archived(NEWEST_VERSION, 3 * ROWS)

    limit = sealing.BLOCK_PARTS * ROWS * sealing.ROW_BYTES
    assert limit <= max(block_sizes(driver)) < limit + 2 * META_BYTES
    assert all(driver.is_archived(each) for each in ids[: 2 * ROWS])


def test_released_rules_go_on_counting_rows():
    driver, _ = archived(4, 2 * ROWS)

    assert [block.count for block in driver.archive.blocks.values()] == [ROWS, ROWS]


def test_sealing_does_not_outrun_eviction():
    driver = with_meta(NEWEST_VERSION)
    driver.do(SetDiskQuota("n1", 1_500_000))
    end(driver, 100)

    for _ in range(20):
        Driver.after(driver, 2_000)  # The leader does nothing.

    state = driver.machine.state
    assert 0 < disk_quota.used(state) - state.disk.capacity < max(block_sizes(driver))


def test_on_a_full_disk_large_rows_are_sealed_at_a_bounded_rate():
    driver = with_meta(NEWEST_VERSION)
    driver.do(SetDiskQuota("n1", 1_500_000))
    end(driver, 100)
    driver.after(2_000)
    sealed, copy = driver.archive.newest_block, load(msgpacked(dump(driver.machine)))

    driver.after(1_000)
    assert driver.archive.newest_block == sealed
    driver.after(1_000)

    assert driver.archive.newest_block == sealed + 1
    assert 1_003_000 < copy.next_deadline().wall_ms <= 1_004_000


def test_a_block_that_is_smaller_than_its_tasks_causes_no_pause_on_a_full_disk():
    driver = Archiving(TINY._replace(block_rows=ROWS))
    driver.submit("large", payload=bytes(900_000))
    end(driver, ROWS)
    driver.after(2_000)
    end(driver, ROWS, "later")
    lack(driver, 90_000)

    Driver.after(driver, 2_000)

    assert driver.is_archived("later0")
    assert disk_quota.excess(driver.machine.state) > 0
    assert not driver.archive.paused_until_ms


def test_a_task_is_not_archived_early_with_those_that_ended_before_it():
    driver = Archiving()
    early = end(driver, 3, "early")
    driver.after(900)
    late = end(driver, 3, "late")

    driver.after(200)

    assert [each for each in early + late if driver.is_archived(each)] == early[:2]


def test_a_command_rewrites_one_large_block_at_a_time(monkeypatch):
    monkeypatch.setattr(removals, "BYTES_MAX", 300_000)
    driver, ids = archived(4, 4 * ROWS)
    driver.do(RaiseVersion(NEWEST_VERSION))
    for each in ids[::ROWS]:
        driver.do(DeleteTask(each))

    driver.after(6_000)

    assert not driver.archive.to_rewrite
    assert driver.largest < 300_000


def test_a_bulk_action_counts_the_rows_that_it_carries(monkeypatch):
    monkeypatch.setattr(archived_tasks, "ROWS_BYTES_MAX", 30_000)
    driver, _ = archived(4, 2 * ROWS)
    driver.do(RaiseVersion(NEWEST_VERSION))

    driver.do(ActOnTasks("o", OperationKind.DELETE, TaskFilter()))

    assert (driver.archive.tasks, driver.largest < 45_000) == (0, True)


@pytest.mark.usefixtures("small_commands")
def test_an_oversized_block_waits_for_newer_rules_and_then_gives_up_rows():
    driver, ids = archived(4, ROWS)
    driver.do(DeleteTask(ids[0]))
    driver.after(6_000)
    assert driver.archive.to_rewrite

    driver.do(RaiseVersion(NEWEST_VERSION))

    assert not driver.archive.to_rewrite
    assert max(driver.largest, *block_sizes(driver)) < 101_000
    assert [each for each in ids if driver.find(each)] == ids[1:]


@pytest.mark.usefixtures("small_commands")
def test_tasks_expire_in_and_behind_an_oversized_block_that_waits():
    driver, ids = archived(4, 2 * ROWS, retention_ms=20_000)
    driver.do(DeleteTask(ids[0]))
    driver.after(6_000)

    assert driver.machine.next_deadline().wall_ms == 1_020_000
    driver.after(20_000)
    assert not driver.archive.blocks


@pytest.mark.usefixtures("small_commands")
@pytest.mark.parametrize(("rules", "evicted"), [(4, 8), (NEWEST_VERSION, 1)])
def test_only_released_rules_evict_more_of_an_oversized_block_than_they_need(rules, evicted):
    driver, ids = archived(4, 2 * ROWS)
    driver.do(RaiseVersion(rules))

    lack(driver, 5_000)
    driver.settle()

    assert [each for each in ids if driver.find(each)] == ids[evicted:]
    assert disk_quota.excess(driver.machine.state) <= 0 < 101_000 - driver.largest


@pytest.mark.usefixtures("small_commands")
def test_nothing_is_evicted_from_a_block_that_other_queues_keep_oversized():
    driver = with_meta(4)
    for queue, count in ("small", ROWS - 2), ("large", ROWS + 2):
        end(driver, count, queue, queue=queue)
    driver.after(2_000)
    lack(driver, 5_000)

    with pytest.raises(BlockFailed, match="block 1"):
        planned(driver.machine)
    assert driver.machine.answer(PlanRemovals(is_paused={1}.__contains__)).changes[0].block == 2


def test_the_error_at_a_block_names_it(monkeypatch):
    driver, ids = archived(4, 2 * ROWS)
    driver.do(RaiseVersion(NEWEST_VERSION))
    driver.do(DeleteTask(ids[-1]))
    Driver.after(driver, 6_000)
    monkeypatch.setattr(blocks, "write", None)

    with pytest.raises(BlockFailed, match="block 2") as raised:
        planned(driver.machine)
    assert isinstance(raised.value.__cause__, TypeError)


@pytest.mark.parametrize(("rules", "is_refused"), [(4, False), (NEWEST_VERSION, True)])
def test_a_submission_needs_room_for_the_specs_that_it_makes(rules, is_refused):
    driver = with_meta(rules)
    driver.do(SetDiskQuota("n1", 1_500_000))
    options = {"left_out": LEFT_OUT_BITS["meta"]}
    tasks = [NewTask.of(f"t{n}", "t", b"1", "json", tenant=f"{n}", **options) for n in range(20)]

    reply = driver.do(Submit(tuple(tasks)))

    assert isinstance(reply, Refused) == is_refused


def with_tenants(rules):
    """Several sections of waiting tasks, in each of which all tenants have a spec."""
    driver = with_meta(rules)
    for turn in range(3):
        for tenant in range(8):
            ids = [f"t{turn}-{tenant}-{number}" for number in range(32)]
            driver.submit(*ids, tenant=str(tenant), left_out=LEFT_OUT_BITS["meta"])
    return driver


@pytest.mark.slow
@pytest.mark.parametrize("rules", [4, NEWEST_VERSION])
def test_a_section_of_a_snapshot_counts_the_specs_of_its_tasks(rules, monkeypatch):
    monkeypatch.setattr(part, "SPECS_BYTES_MAX", 20_000)

    frames = list(codec.dump_state_machine(with_tenants(rules).machine))

    loader = codec.StateMachineLoader()
    for frame in frames:
        loader.feed(frame)
    assert list(codec.dump_state_machine(loader.finish())) == frames
    assert max(len(frame) for frame in frames if b"tasks" in frame[:12]) < 35_000


@pytest.mark.slow
def test_a_snapshot_has_each_spec_once():
    snapshot = b"".join(codec.dump_state_machine(with_tenants(NEWEST_VERSION).machine))

    assert snapshot.count(b"\xa2k0") == 8 + 1  # The tenants' specs, and the type's options.

"""The rules of the store. The driver loads a snapshot after each entry."""

import pytest

from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.commands import Refusal, SetCalendar
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.scheduling.commands import BeginTerm
from quorate.cluster.state_machine.store.commands import ClearBucket, DeleteKey, PutKey
from quorate.cluster.state_machine.store.queries import ListBuckets, ListKeys, ReadKeys
from quorate.cluster.state_machine.store.records import Store
from quorate.cluster.state_machine.tasks.commands import Cancel
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.disk.test_disk_quota import KB, DiskDriver
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.test_new_cluster import restored


def put(key, value=b"1", bucket="b", **options):
    return PutKey(bucket, key, value, "json", **options)


class StoreDriver(DiskDriver):
    def put(self, *given, **options):
        return self.do(put(*given, **options))

    def get(self, key):
        return self.machine.answer(ReadKeys("b", ((key, None),))).views[0]

    def listed(self, **filters):
        return [view.key for view in self.machine.answer(ListKeys("b", 1_000, **filters)).views]


@pytest.fixture
def driver():
    return StoreDriver()


def test_earlier_rules_have_no_store():
    assert Driver(3).do(put("k")).refusal is Refusal.UPGRADE_PENDING


def test_a_final_value_is_replaced_only_by_its_version(driver):
    final = driver.put("k", b"success", is_final=True)

    assert driver.put("k", b"failure") == driver.put("k", if_version=0) == (0, 1)
    assert driver.get("k").payload == b"success"
    assert driver.put("k", if_version=final.version).version > final.version


def test_repeated_writes_get_their_first_replies_for_a_minute(driver):
    driver.after(9_999)
    writes = [
        put("k", if_version=0, write_id="ann"),
        put("k", if_version=0, write_id="bob"),
        DeleteKey("b", "k", "bob", if_version=7),
        DeleteKey("b", "k", "ann"),
        put("other", write_id="ann"),
        ClearBucket("b", "ann"),
    ]
    first = driver.entry(*writes).replies
    driver.after(60_000)

    assert first == ((1, 1), (0, 1), (0, 1), (1, 0), (2, 1), (0, 0))
    assert driver.entry(*writes) == (first, ())
    driver.after(1)
    assert driver.machine.bytes_used == 0


def test_each_put_sets_the_lifetime_anew_and_the_calendar_does_not_shorten_it(driver):
    driver.entry(put("kept", ttl_ms=10), put("k", ttl_ms=10), put("kept"), put("k", ttl_ms=20))
    driver.do(SetCalendar(5_000))
    assert driver.get("k").expires_at_ms == driver.wall_ms + 5_020

    assert driver.after(19).events == ()
    driver.after(1)
    assert (driver.kinds(), driver.listed()) == (["key_expired"], ["kept"])


def test_a_key_whose_expiry_exceeds_the_budget_stays_until_the_next_entry(driver, monkeypatch):
    driver.entry(put("a", ttl_ms=10), put("b", ttl_ms=20))
    monkeypatch.setattr(timers, "UNITS_MAX", 1)

    driver.after(20)

    assert driver.listed() == ["b"]
    assert driver.machine.next_deadline().wall_ms <= driver.wall_ms
    assert not driver.put("b", if_version=0).version
    assert (driver.kinds(), driver.listed()) == (["key_expired"], [])


def test_versions_do_not_repeat_after_a_restore_of_a_backup_without_keys(driver):
    backup = copy_of(driver.machine)
    lost = driver.put("k").version

    driver.machine = backup
    restored(driver)

    assert lost < driver.put("k").version < 1 << 53


def test_clearing_stays_within_the_budget_of_an_entry(driver, monkeypatch):
    driver.entry(*map(put, "abc"))
    monkeypatch.setattr(timers, "UNITS_MAX", 2)

    assert driver.entry(ClearBucket("b"), ClearBucket("b")).replies == ((0, 1), (0, 1))
    assert driver.do(ClearBucket("b")) == (0, 0)
    assert driver.listed() == []


def test_a_reader_learns_that_a_key_it_knows_was_deleted(driver):
    known = tuple((key, driver.put(key).version) for key in ("kept", "gone"))

    driver.do(DeleteKey("b", "gone", "ann"))

    (view,) = driver.machine.answer(ReadKeys("b", known)).views
    assert (view.key, view.version, view.payload) == ("gone", 0, None)


def test_pages_follow_their_prefix_and_cursor(driver):
    driver.entry(*map(put, ["c", "bb", "b", "ba", "a"]), put("k", bucket="other"))

    assert driver.listed(prefix="b") == driver.listed(prefix="b", cursor="0") == ["b", "ba", "bb"]
    assert driver.listed(prefix="b", cursor="b") == ["ba", "bb"]
    assert [driver.machine.answer(ListKeys("b", n)).has_more for n in (4, 5)] == [True, False]
    assert driver.machine.answer(ListBuckets(1)) == ((("b", 5, 5),), "b")


def test_kept_values_get_half_of_the_disk_and_can_still_be_replaced(driver):
    driver.leave_room(800)
    driver.put("a", bytes(390 * KB))

    assert (
        "400,000 that the store may keep (disk_bytes_max)" in driver.put("b", bytes(20 * KB)).detail
    )
    assert driver.put("a", bytes(390 * KB)).version
    assert driver.put("b", bytes(20 * KB), is_evictable=True).version
    assert driver.put_large("task", 190).tasks


def test_a_cluster_that_refuses_tasks_takes_values_and_a_full_one_deletions(driver):
    driver.leave_room(800)
    driver.put_large("a", 590)
    assert driver.put_large("b", 20).refusal is Refusal.CLUSTER_FULL
    assert driver.put("k", bytes(20 * KB)).version

    driver.leave_room(100)

    for write in (put("e", is_evictable=True), put("k", if_version=0, write_id="w")):
        assert driver.do(write).refusal is Refusal.CLUSTER_FULL
    assert driver.do(DeleteKey("b", "k", "w")).version


def test_the_oldest_evictable_values_make_room_in_memory(driver):
    driver.put("kept")
    driver.entry(*(put(key, bytes(500), is_evictable=True) for key in "abcda"))

    driver.do(BeginTerm("n1", memory_bytes_max=3_000))

    assert driver.listed() == ["a", "d", "kept"]
    assert "(memory_bytes_max): delete keys" in driver.put("more", bytes(500)).detail


@pytest.mark.parametrize(
    ("task_kb", "value_kb", "kind"), [(300, 100, "removed"), (100, 300, "key_evicted")]
)
def test_the_larger_of_history_and_values_is_evicted(driver, task_kb, value_kb, kind):
    driver.put_large("ended", task_kb)
    driver.entry(Cancel("ended"), put("k", bytes(value_kb * KB), is_evictable=True))

    driver.leave_room(400)

    assert driver.kinds() == [kind]


def test_dead_letters_outlast_evictable_values(driver):
    driver.worker()
    driver.put_large("dead", 300)
    driver.fail("dead", retry=False)
    driver.put_large("done", 10)
    driver.complete("done")
    driver.put("k", bytes(100 * KB), is_evictable=True)

    driver.leave_room(400)
    driver.after(0)

    assert (driver.listed(), driver.status("dead")) == ([], "failed")


def test_a_replaced_state_frees_its_store(driver):
    driver.put("k", write_id="w", ttl_ms=5)
    store = driver.machine.state.of(Store)

    list(driver.machine.become(StateMachine()))

    assert [*store, *store.expiring, *store.receipts] == []


def test_the_invariants_notice_a_wrong_count(driver):
    driver.put("k")
    driver.machine.state.of(Store).buckets.first.count += 1

    assert check(driver.machine) == ["the indexes and counts of the store do not match its keys"]

"""Batches: how they gather, fill, use slots, and fail."""

from functools import partial

import pytest

from quorate.base.values.new_task import Backoff, Batching, NewTask, TypeOptions
from quorate.base.values.rule_versions import FINAL_BATCHES_FROM
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.records.settings import Rate
from quorate.cluster.state_machine.scheduling.commands import Leave, Offer, SetTypeOptions
from quorate.cluster.state_machine.scheduling.queries import GetTypeOptions
from quorate.cluster.state_machine.tasks.commands import (
    Cancel,
    Complete,
    Fail,
    Release,
    Retry,
    Submit,
)
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.invariants import check
from tests.steps import counting_steps


class BatchDriver(FlowDriver):
    def batcher(self, name="w", slots=1, size=3, wait_ms=1_000, per_tenant=False, ahead=()):
        self.register(name, slots)
        batching = (("t", size, wait_ms, per_tenant),)
        self.do(Offer(name, 1, slots, True, ahead=ahead, batching=batching))

    def groups(self, name="w"):
        found = {}
        for lease in self.leases(name):
            found.setdefault(lease.batch[0] if lease.batch else lease.token, []).append(
                lease.task_id
            )
        return list(found.values())

    def batches(self, name="w"):
        return ["".join(each) for each in self.groups(name)]

    def finish(self, ids):
        self.entry(*[Complete(each, self.token(each), b"") for each in ids])

    def raises(self, ids, **fields):
        fail = partial(Fail, error="down", is_of_batch=True, **fields)
        self.entry(*[fail(each, self.token(each)) for each in ids])

    def skip(self):
        self.wall_ms = self.machine.next_deadline().wall_ms
        self.after(0)


@pytest.fixture
def driver():
    return BatchDriver()


def test_single_submissions_make_one_batch_among_many_idle_workers(driver):
    driver.batcher("v", slots=4)
    driver.batcher("w", slots=4)

    for each in "abcd":
        driver.submit(each)

    assert (driver.batches("v"), driver.batches("w")) == (["abc"], [])
    assert [lease.batch for lease in driver.leases("v")] == [(1, True), (1, True), (1, False)]
    assert driver.waits_for("d") == "batch"


def test_the_wait_counts_from_the_first_item_and_outlasts_a_restart(driver):
    driver.submit("a", timeout_ms=50)
    driver.after(400)
    driver.batcher()
    driver.submit("b")
    driver.machine = copy_of(driver.machine)

    driver.after(599)
    assert driver.batches() == []
    driver.after(1)
    assert driver.batches() == ["ab"]


def test_an_item_that_gathers_leaves_the_slot_to_others_and_keeps_its_place(driver):
    driver.batcher()
    driver.submit("a")
    driver.submit("x", "y", type="plain")
    driver.after(1_000)

    assert driver.work_off() == ["x", "a", "y"]


def test_a_burst_does_not_overtake_an_item_that_gathers(driver):
    driver.batcher()
    driver.submit("a")

    driver.submit(*"bcd")

    assert driver.batches() == ["abc"]


def test_an_item_that_gathers_can_be_cancelled(driver):
    driver.batcher()
    driver.submit("a", "b")

    driver.do(Cancel("a"))
    driver.after(1_000)

    assert driver.batches() == ["b"]


def test_an_item_does_not_gather_until_it_expires(driver):
    driver.batcher()
    driver.submit("a", ttl_ms=400)

    driver.after(200)

    assert driver.batches() == ["a"]


def test_gathering_goes_on_in_the_next_entry_if_the_budget_is_used(driver, monkeypatch):
    driver.batcher()
    monkeypatch.setattr(timers, "UNITS_MAX", 1)
    driver.submit("a", "b")

    driver.after(0)

    assert driver.waits_for("b") == "batch"


def test_a_batch_keeps_its_slot_until_its_last_item_ends(driver):
    driver.submit(*"abcdef")
    driver.batcher()
    driver.machine = copy_of(driver.machine)

    driver.finish("ac")
    assert (driver.batches(), driver.session().slots_used) == (["b"], 1)
    driver.finish("b")
    assert driver.batches() == ["def"]


def test_a_worker_that_asks_for_no_batches_gets_single_tasks(driver):
    options = (TypeOptions("t", batch=Batching(3, 1_000)),)
    driver.do(SetTypeOptions((), options))
    driver.submit(*"abc")

    driver.worker(slots=2)

    assert driver.batches() == ["a", "b"]
    assert copy_of(driver.machine).answer(GetTypeOptions(("t",)))[0].batch.size == 3


def test_earlier_rules_make_no_batches():
    driver = BatchDriver(version=4)
    driver.submit(*"abc")

    driver.batcher()

    assert driver.batches() == ["a"]


@pytest.mark.parametrize(
    ("per_tenant", "expected"), [(True, ["ac", "b", "d"]), (False, ["acb", "d"])]
)
def test_a_batch_can_be_kept_to_one_tenant(driver, per_tenant, expected):
    for each, tenant in zip("abcd", ("x", "y", "x", None), strict=True):
        driver.submit(each, tenant=tenant)

    driver.batcher(slots=4, wait_ms=0, per_tenant=per_tenant)

    assert driver.batches() == expected


def test_a_tenants_items_share_a_batch_whatever_their_limits(driver):
    driver.limit("api", concurrency=9)
    driver.submit("a", tenant="x")
    driver.submit("b", tenant="x", limits=(("api", 2),))

    driver.batcher(wait_ms=0, per_tenant=True)

    assert driver.batches() == ["ab"]


def test_an_expired_item_does_not_ride(driver):
    driver.submit(*"abcd")
    driver.submit("e", ttl_ms=100)
    driver.batcher(wait_ms=0)
    driver.wall_ms += 100

    driver.finish("abc")

    assert (driver.batches(), driver.status("e")) == (["d"], "expired")


def test_a_batch_is_one_turn_of_its_tenant(driver):
    driver.queue(tenant_weights=(("x", 3),))
    driver.submit(*"abcdef", tenant="x")
    driver.submit(*"uvw", tenant="y")

    driver.batcher(slots=2)

    assert driver.batches() == ["abc", "def"]


def test_keys_and_limits_count_for_each_item(driver):
    driver.limit("api", concurrency=3)
    driver.submit("a", "b", key="k", limits=(("api", 1),))
    driver.submit("c", "d", limits=(("api", 2),))

    driver.batcher(slots=2, wait_ms=0)

    assert driver.batches() == ["ac"]


def test_a_batch_takes_the_starts_that_a_rate_allows_during_its_wait(driver):
    driver.queue(rate=Rate(120, 60_000))
    driver.submit(*"abcdefghij")
    driver.batcher(slots=4, size=5)

    driver.after(1_499)
    assert driver.batches() == ["abc"]
    driver.after(1)
    assert driver.batches() == ["abc", "def"]


@pytest.mark.parametrize(
    ("burst", "units", "count"), [(1, 1, 10), (4, 1, 10), (15, 1, 15), (1, 3, 3)]
)
def test_a_long_wait_starts_only_one_period_of_a_rate_or_its_burst(driver, burst, units, count):
    driver.limit("api", rate=Rate(10, 1_000, burst))
    driver.submit(*map(str, range(40)), limits=(("api", units),))

    driver.batcher(slots=4, size=20, wait_ms=60_000)

    assert len(driver.running()) == count


def test_a_shared_rate_is_not_saved_against_riders(driver):
    driver.limit("api", concurrency=9, rate=Rate(10, 1_000))
    driver.submit(*"abc", tenant="x", limits=(("api", 1),))
    driver.submit(*"uvw", tenant="y", limits=(("api", 1),))

    driver.batcher(slots=2, per_tenant=True)

    assert driver.batches() == ["abc"]


def test_riders_leave_saved_units(driver):
    driver.limit("db", concurrency=4)
    driver.worker("plain", queues=("q",))
    driver.submit("x", queue="q")
    driver.submit("big", queue="q", limits=(("db", 2),))
    driver.submit(*"abcd", limits=(("db", 1),))
    driver.batcher(size=4)

    driver.finish("x")

    assert (driver.batches(), driver.held("plain")) == (["ab"], ["big"])


@pytest.mark.parametrize("report", [BatchDriver.finish, BatchDriver.raises])
def test_units_that_are_freed_one_by_one_make_one_batch(driver, report):
    driver.limit("db", concurrency=3)
    driver.submit(*"abcdefg", limits=(("db", 1),), backoff=Backoff())
    driver.batcher(slots=3)

    report(driver, "a")
    driver.machine = copy_of(driver.machine)
    report(driver, "b")
    assert driver.waits_for("d") == "batch"
    report(driver, "c")

    assert driver.batches() == ["def"]


def test_keys_that_are_freed_one_by_one_make_one_batch(driver):
    for pair in ("ad", "be", "cf"):
        driver.submit(*pair, key=pair)
    driver.batcher(slots=3, wait_ms=0)

    driver.finish("abc")

    assert driver.batches() == ["def"]


def test_a_partly_reported_batch_delays_no_full_batch_and_no_other_type(driver):
    driver.submit(*"abc")
    driver.batcher(slots=4, wait_ms=0)
    driver.finish("a")

    driver.submit(*"defg")
    driver.submit("x", type="plain")
    assert driver.batches() == ["bc", "def", "x"]

    driver.after(30_000)
    driver.worker("next", slots=9)
    assert "g" in driver.held("next")


def test_a_cancelled_item_that_returns_alone_delays_nothing(driver):
    driver.submit(*"abc")
    driver.batcher(slots=2, wait_ms=0)
    driver.entry(Cancel("a"), Release("a", driver.token("a")))

    driver.submit("d")

    assert driver.batches() == ["bc", "d"]


def test_gathering_ends_when_a_worker_asks_for_single_tasks(driver):
    driver.batcher()
    driver.submit("a", "b")
    driver.worker("elsewhere", queues=("q",))
    driver.batcher("v")
    driver.do(Leave("w"))
    assert driver.waits_for("a") == "batch"
    driver.do(Leave("v"))

    driver.worker("plain", slots=2)

    assert driver.held("plain") == ["a", "b"]


def test_gathering_ends_when_only_a_plain_worker_is_left(driver):
    driver.worker("plain", slots=2)
    driver.submit("x")
    driver.batcher()
    driver.submit("a")

    driver.do(Leave("w"))

    assert driver.held("plain") == ["x", "a"]


def test_the_data_of_a_batch_is_limited(driver):
    driver.submit(*map(str, range(17)), payload=bytes(1 << 20))

    driver.batcher(size=17)

    assert len(driver.running()) == 16


@pytest.mark.slow
def test_a_worker_holds_a_limited_number_of_items(driver):
    for block in "abcde":
        driver.submit(*[f"{block}{n}" for n in range(1_000)])

    driver.batcher(slots=8, size=1_000)
    driver.after(0)

    assert (len(driver.running()), driver.session().slots_used) == (4_000, 4)


def test_a_batch_ends_without_an_item_that_was_cancelled(driver):
    driver.submit(*"abcdef")
    driver.batcher()
    driver.do(Cancel("b"))
    driver.do(Release("b", driver.token("b")))

    driver.finish("ac")

    assert driver.batches() == ["def"]


def test_only_full_batches_are_prefetched_and_they_are_not_blamed(driver):
    driver.submit(*"abcdefghij")
    driver.batcher(ahead=(("t", 3),))

    driver.finish("abc")
    assert (driver.batches(), driver.session().leased_ahead) == (["def", "ghi"], 3)

    driver.after(15_000)
    assert [each for each in "defghi" if driver.task(each).error] == [*"def"]


def test_an_item_with_a_timeout_does_not_ride_in_a_prefetched_batch(driver):
    driver.submit(*"abcdefgh")
    driver.submit("i", timeout_ms=100)
    driver.batcher(ahead=(("t", 3),))

    driver.finish("abc")

    assert (driver.batches(), driver.status("i")) == (["def", "gh"], "pending")


def test_items_that_return_one_by_one_make_a_batch_again(driver):
    driver.submit(*"abc")
    driver.batcher(slots=3, wait_ms=0)

    for each in "abc":
        driver.do(Release(each, driver.token(each)))

    assert driver.batches() == ["abc"]


def run_with_failures(driver, fails, max_attempts):
    """Run 100 items. Return the ids of the dead letters, and the second of each call."""
    ids, seconds, began_ms = [str(n) for n in range(100)], [], driver.wall_ms
    driver.submit(*ids, max_attempts=max_attempts, backoff=Backoff(jitter_thousandths=0))
    driver.batcher(slots=100, size=100)
    while not all(driver.task(each).status.is_final for each in ids):
        groups = driver.groups()
        seconds += [(driver.wall_ms - began_ms) / 1_000] * len(groups)
        driver.raises([each for group in groups if fails(group) for each in group])
        driver.finish([each for group in groups if not fails(group) for each in group])
        if not groups:
            driver.skip()
    return [each for each in ids if driver.status(each) == "failed"], seconds


@pytest.mark.slow
@pytest.mark.parametrize("max_attempts", [2, 4])
def test_only_the_item_that_breaks_its_batches_dies(driver, max_attempts):
    dead, calls = run_with_failures(driver, lambda group: "37" in group, max_attempts)

    assert (dead, driver.task("37").attempts) == (["37"], max_attempts)
    assert len(calls) <= 14 + max_attempts


@pytest.mark.slow
def test_an_outage_causes_few_calls_and_ends(driver):
    dead, calls = run_with_failures(driver, lambda _group: True, 2)

    assert len(dead) == 100
    assert sum(second < 60 for second in calls) == 15
    assert len(calls) < 250 + 100  # Each item has a second attempt alone.


def test_retried_dead_letters_run_in_whole_batches(driver):
    driver.submit(*"ab", max_attempts=2)
    driver.batcher(slots=2, size=2)
    driver.raises("ab")
    driver.skip()
    driver.raises("ab", retry=False)

    driver.entry(Retry("a"), Retry("b"))

    assert driver.batches() == ["ab"]


def test_a_timeout_of_a_batch_uses_no_attempt(driver):
    driver.submit(*"abc", timeout_ms=500, max_attempts=2)
    driver.batcher()
    driver.do(Cancel("c"))

    driver.time_out(500)

    assert [driver.status(each) for each in "abc"] == ["retrying", "retrying", "cancelled"]
    assert driver.task("a").error == "its batch of 3 failed: timeout"
    assert driver.task("a").attempts == 0


@pytest.mark.parametrize("error", ["down", "timeout"])
def test_a_failed_batch_repeats_only_the_items_that_allow_retries(driver, error):
    driver.submit(*"ab", timeout_ms=500, max_attempts=1)
    driver.submit("c", timeout_ms=500, max_attempts=2)
    driver.batcher()

    driver.raises("abc") if error == "down" else driver.time_out(500)

    assert [driver.status(each) for each in "abc"] == ["failed", "failed", "retrying"]
    assert driver.task("a").error == f"its batch of 3 failed: {error}"


def test_a_batch_that_fails_permanently_is_not_split(driver):
    driver.submit(*"abc")
    driver.batcher()

    driver.raises("abc", retry=False)

    assert [driver.status(each) for each in "abc"] == ["failed"] * 3


def test_earlier_rules_split_every_failed_batch():
    driver = BatchDriver(FINAL_BATCHES_FROM - 1)
    driver.submit(*"abc", max_attempts=1)
    driver.batcher()

    driver.raises("abc", retry=False)

    assert [driver.status(each) for each in "abc"] == ["retrying"] * 3


def test_items_that_have_lost_two_workers_run_singly(driver):
    driver.submit(*"abc")
    for name in "uv":
        driver.batcher(name)
        assert driver.batches(name) == ["abc"]
        driver.after(15_000)

    driver.batcher(slots=2)
    assert driver.batches() == ["a", "b"]

    driver.raises("a", retry=False)
    assert driver.task("a").attempts == 1


def test_a_wrong_count_of_riders_is_found(driver):
    driver.submit("a")

    driver.machine.state.task("a").spec.queue_record.riders = 1

    assert "the counts of riders do not match the running batches" in check(driver.machine)


@pytest.mark.slow
def test_filling_a_batch_does_not_look_at_every_tenant():
    def steps(tenants):
        driver = BatchDriver()
        driver.register("w", 4)
        names = [f"tenant{number}" for number in range(tenants)]
        fields = {"type": "t", "payload": b"", "content_type": "json"}
        driver.do(Submit(tuple(NewTask.of(id=each, tenant=each, **fields) for each in names)))
        offer = Offer("w", 1, 4, True, batching=(("t", 10, 0, False),))
        with counting_steps() as counted:
            driver.machine.apply_entry(
                [offer], index=99, term=1, cluster_time_ms=0, wall_time_ms=driver.wall_ms
            )
        assert driver.groups()[-1] == [f"tenant{number}" for number in range(30, 40)]
        return counted.total

    assert steps(1_000) < 1.25 * steps(100)

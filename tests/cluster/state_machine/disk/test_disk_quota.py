"""What counts towards the disk quota, and what is evicted and refused when it is used up."""

from random import Random

import pytest

from quorate.base.values.new_task import Notify
from quorate.cluster import codec
from quorate.cluster.bodies.live_list import LiveList
from quorate.cluster.state_machine import new_cluster
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.disk.part import SetDiskQuota
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.output.commands import Emit, KeepLogs
from quorate.cluster.state_machine.records.disk_use import capacity_of
from quorate.cluster.state_machine.tasks.commands import Complete, Fail, Report, Retry, Submit
from quorate.cluster.state_machine.workflows.commands import NewStep
from quorate.cluster.state_machine.workflows.records import Workflows
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver, new, saved
from tests.cluster.state_machine.workload import workflow_entries

KB = 1_000


def large(task_id, kb, **options):
    return new(task_id, **options)._replace(payload=bytes(kb * KB))


class DiskDriver(WorkflowDriver):
    """Loads a snapshot after each entry, which checks that the counts are rebuilt."""

    def entry(self, *commands):
        applied = super().entry(*commands)
        self.reload()
        return applied

    @property
    def disk(self):
        return self.machine.state.disk

    def leave_room(self, kb):
        return self.do(SetDiskQuota("n1", 3 * kb * KB))

    def put_large(self, task_id, kb, **options):
        return self.do(Submit((large(task_id, kb, **options),)))

    def evicted(self):
        return [each.task_id for each in self.events if each.error == "evicted_from_disk"]


@pytest.fixture
def driver():
    """Details may fill 400 KB, submissions 600 KB, and steps, output and history 700 KB."""
    driver = DiskDriver()
    driver.leave_room(800)
    return driver


@pytest.mark.parametrize(("quota", "room"), [(300 << 20, 100 << 20), (8 << 30, 5 << 30)])
def test_a_quota_leaves_headroom(quota, room):
    assert capacity_of(quota) == room


def test_the_smallest_quota_applies_until_its_member_leaves(driver):
    driver.entry(SetDiskQuota("n2", 300 * KB), SetDiskQuota("n3", 9_000 * KB))

    refused = driver.put_large("a", 100)
    driver.do(SetDiskQuota("n2", None))

    assert refused.refusal is Refusal.CLUSTER_FULL
    assert "75,000 are left; all tasks may take 100,000 of the 300,000 that n2" in refused.detail
    assert "(disk_bytes_max)" in refused.detail
    assert driver.put_large("a", 100).tasks


def test_a_known_quota_and_one_under_released_rules_change_nothing(driver):
    assert not driver.leave_room(800).is_news
    assert not DiskDriver(3).leave_room(800).is_news


def test_a_restored_cluster_has_no_quotas_of_former_members(driver):
    new_cluster.leap(driver.machine, log_index=driver.index, wall_ms=driver.wall_ms)

    assert driver.disk.quotas == {}


def test_a_refused_submission_stores_nothing_and_a_repeated_one_needs_no_room(driver):
    driver.put_large("a", 590)

    assert driver.put_large("b", 10).refusal is Refusal.CLUSTER_FULL
    assert driver.put_large("a", 590).tasks
    assert driver.machine.newest_body == 1


def test_small_tasks_count_with_their_snapshots(driver):
    driver.leave_room(80)

    assert "disk_bytes_max" in driver.submit(*map(str, range(100))).detail
    assert driver.submit(*map(str, range(50))).tasks
    assert driver.disk.bytes_used == 0


def test_history_makes_room_for_a_submission(driver):
    for task_id in "abc":
        driver.succeed(task_id, bytes(200 * KB))

    assert driver.put_large("d", 400).tasks
    assert driver.evicted() == ["a", "b"]


def test_submissions_do_not_outrun_the_eviction(driver):
    driver.succeed("a", bytes(600 * KB))

    first, second = driver.entry(Submit((large("b", 300),)), Submit((large("c", 1),))).replies

    assert first.tasks
    assert second.refusal is Refusal.CLUSTER_FULL


@pytest.mark.slow
@pytest.mark.parametrize(("rules", "dead"), [(10, ["y", "x"]), (11, [])])
def test_the_queue_that_uses_most_loses_first_and_dead_letters_last_or_never(rules, dead):
    driver = DiskDriver(rules)
    for task_id, kb in (("x", 10), ("y", 300)):
        driver.put_large(task_id, kb, queue=task_id)
        driver.give_up(task_id)
    driver.succeed("small")
    driver.succeed("a", bytes(80 * KB), queue="modest")
    for task_id in "bcd":
        driver.succeed(task_id, bytes(50 * KB), queue="greedy")

    driver.leave_room(1)

    assert driver.evicted() == ["b", "c", "a", "d", "small", *dead]


def test_many_small_tasks_do_not_cost_a_large_one_its_history(driver):
    driver.submit(*map(str, range(20)))
    driver.act("cancel")
    driver.succeed("a", bytes(KB), queue="other")

    driver.leave_room(30)

    assert driver.evicted()
    assert driver.status("a") == "completed"


def test_a_result_is_accepted_on_a_full_disk(driver):
    token = driver.start("a").token
    driver.leave_room(1)

    assert driver.do(Complete("a", token, bytes(900 * KB))).status == "completed"


def test_progress_may_use_all_room_and_may_always_shrink(driver):
    token = driver.start("a").token

    assert driver.do(Report("a", token, bytes(780 * KB))).status == "processing"
    assert "the progress needs 20,000" in driver.do(Report("a", token, bytes(800 * KB))).detail
    driver.leave_room(1)
    assert driver.do(Report("a", token, bytes(KB))).status == "processing"
    assert driver.disk.bytes_used == KB


def test_steps_may_use_more_than_submissions(driver):
    driver.start("a")
    assert driver.add("a", saved("f", bytes(680 * KB))).status == "processing"
    over = bytes(20 * KB)

    replies = (
        driver.add("a", saved("g", over)),
        driver.add("a", NewStep("g", error="e", exception=over)),
        driver.add("a", large("c", 20)),
        driver.signal("a", payload=over),
        driver.restart("a", over),
    )

    assert all("disk_bytes_max" in reply.detail for reply in replies)


def test_the_results_of_children_do_not_exceed_the_quota(driver):
    driver.block("a", *map(new, "bcd"))
    driver.succeed("b", bytes(500 * KB))

    driver.succeed("c", bytes(500 * KB))

    assert driver.steps("a")["c"].error.startswith("cluster_full: no room for the 500,000 bytes")
    assert driver.steps("a")["c"].error.endswith("that n1 allows (disk_bytes_max)")


def test_a_parent_whose_results_fill_the_disk_can_compensate(driver):
    driver.block("a", *map(new, "bc"))
    driver.succeed("b", bytes(740 * KB))
    driver.succeed("c", bytes(100 * KB))

    driver.start("a")

    assert driver.add("a", saved("undo")).status == "processing"


def test_a_dependant_fails_if_there_is_no_room_for_a_result(driver):
    driver.put("x")
    driver.put("a", depends_on=("x",))

    driver.succeed("x", bytes(900 * KB))

    assert driver.task("a").error.startswith("cluster_full: ")


def test_a_small_result_reaches_its_parent_on_a_full_disk(driver):
    driver.block("a", new("c"))
    driver.leave_room(1)

    driver.succeed("c", bytes(1_024))

    assert driver.ends("a") == {"c": "completed"}


def test_new_output_replaces_the_oldest_on_a_full_disk(driver):
    token = driver.start("a").token

    replies = [driver.do(Emit("a", token, n, (bytes(200 * KB),))) for n in range(4)]

    assert [reply.dropped for reply in replies] == [0, 0, 0, 1]
    assert driver.disk.bytes_used == 600 * KB


def test_a_body_of_output_counts_until_its_last_value_is_dropped(driver):
    token = driver.start("a").token
    driver.do(Emit("a", token, 0, (bytes(KB),) * 2))
    driver.leave_room(1)

    driver.do(Emit("a", token, 2, (bytes(KB),)))
    assert driver.disk.bytes_used == 3 * KB
    driver.do(Emit("a", token, 3, (bytes(KB),)))
    assert driver.disk.bytes_used == 2 * KB


@pytest.mark.parametrize(("data", "stored"), [(300, 303), (400, 400)])
def test_logs_and_exceptions_are_kept_only_while_half_is_free(driver, data, stored):
    driver.put_large("a", data)
    token = driver.start("a").token

    driver.do(KeepLogs("a", token, 0, (bytes(KB),)))
    driver.do(Fail("a", token, "broken", exception=bytes(2 * KB)))

    assert driver.disk.bytes_used == stored * KB


@pytest.mark.parametrize(("from_start", "kept"), [(False, 2 * KB), (True, KB)])
def test_a_retry_frees_what_the_failed_run_has_stored_but_its_checkpoint(driver, from_start, kept):
    driver.put_large("a", 1)
    token, body = driver.start("a").token, bytes(KB)
    driver.do(Report("a", token, body))
    driver.entry(Emit("a", token, 0, (body,)), KeepLogs("a", token, 0, (body,)))
    driver.do(Fail("a", token, "broken", False, exception=body))
    assert driver.disk.bytes_ended == 5 * KB

    driver.do(Retry("a", from_start=from_start))

    assert (driver.disk.bytes_used, driver.disk.bytes_ended) == (kept, 0)


def test_a_result_that_dependants_share_counts_once_and_goes_with_them(driver):
    driver.put("x", retention_ms=0)
    for task_id in "ab":
        driver.put(task_id, depends_on=("x",))

    driver.succeed("x", bytes(500 * KB))
    assert (driver.disk.bytes_used, driver.disk.bytes_ended) == (500 * KB, 0)
    driver.act("cancel")
    driver.put_large("c", 500)
    assert sorted(driver.evicted()) == ["a", "b"]


def test_a_notification_counts_the_result_that_it_keeps(driver):
    driver.succeed("a", bytes(5 * KB), retention_ms=0, notify=Notify("n", ("completed",)))

    assert (driver.disk.bytes_used, driver.disk.bytes_ended) == (5 * KB, 0)


def test_a_replaced_state_lets_go_of_its_histories(driver):
    driver.succeed("a", bytes(KB))
    history = driver.disk.ranking.first

    list(driver.machine.become(StateMachine()))

    assert history.tasks.first is None


def test_the_invariants_find_wrong_counts(driver):
    driver.start("a")
    driver.add("a", saved("f", bytes(KB)))
    driver.complete("a")

    next(driver.machine.state.all_tasks()).run.steps.stored += 1

    found = "\n".join(check(driver.machine))
    assert "task a: the stored bytes" in found
    assert "disk.bytes_used is 1000, expected 1001" in found
    assert "the histories of the queues" in found


@pytest.mark.slow
def test_every_body_that_a_snapshot_keeps_is_counted():
    machine, most = StateMachine(), 0

    for index, entry in enumerate(map(codec.unpack_entry, workflow_entries(Random(1), 200)), 1):
        times = {"cluster_time_ms": entry.cluster_time_ms, "wall_time_ms": entry.wall_time_ms}
        machine.apply_entry(entry.groups[0].commands, index=index, term=1, **times)
        live = sum(each.size for each in LiveList.of(codec.dump_state_machine(machine)).references)
        # The outcome of a task that was just erased stays until its dependents have learnt of it.
        assert live <= machine.state.disk.bytes_used or machine.state.of(Workflows).endings
        most = max(most, live)

    assert most

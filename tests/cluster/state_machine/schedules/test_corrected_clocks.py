"""When clocks that were set back are corrected, a schedule continues where it was."""

import pytest

from quorate.cluster.state_machine.archive.records import Archive
from quorate.cluster.state_machine.archiving.part import SetArchive
from quorate.cluster.state_machine.commands import SetCalendar
from quorate.cluster.state_machine.schedules.records import CatchUp, Overlap, Schedules
from quorate.cluster.state_machine.tasks.commands import Cancel, DeleteTask
from tests.cluster.state_machine.archive.archiving import TINY, with_rows
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.schedules.schedules import MINUTE_MS, Planner

DAY_MS = 24 * 60 * MINUTE_MS


@pytest.fixture
def planner():
    planner = Planner()
    planner.leave_alone(DAY_MS)
    return planner


@pytest.mark.parametrize("back_ms", [DAY_MS, 3_000])
@pytest.mark.parametrize("catch_up", CatchUp)
def test_the_time_that_the_clocks_jump_over_again_is_not_caught_up_on(planner, catch_up, back_ms):
    planner.put(overlap=Overlap.ALLOW, catch_up=catch_up)
    planner.pass_time(MINUTE_MS)
    planner.do(SetCalendar(-back_ms))
    planner.pass_time(4_000)

    planner.do(SetCalendar(0))
    planner.pass_time(0)
    planner.pass_time(MINUTE_MS)

    assert planner.minutes() == [24 * 60 + 1, 24 * 60 + 2]
    assert planner.counts() == (2, 0, 0)


@pytest.mark.parametrize("catch_up", CatchUp)
def test_a_correction_in_two_steps_is_not_caught_up_on(planner, catch_up):
    planner.put(overlap=Overlap.ALLOW, catch_up=catch_up)
    planner.pass_time(MINUTE_MS)

    for offset_ms in (-DAY_MS, -60 * MINUTE_MS, 0):
        planner.do(SetCalendar(offset_ms))
        planner.pass_time(4_000)
    planner.pass_time(MINUTE_MS - 3 * 4_000)

    assert planner.minutes() == [24 * 60 + 1, 24 * 60 + 2]
    assert planner.counts() == (2, 0, 0)


def test_a_small_step_forward_skips_nothing_after_the_clocks_were_set_back_for_good(planner):
    planner.put(overlap=Overlap.ALLOW)
    planner.do(SetCalendar(-DAY_MS))
    planner.pass_time(MINUTE_MS - 100)

    planner.do(SetCalendar(-DAY_MS + 200))
    planner.pass_time(0)

    assert planner.minutes() == [1]


def test_a_schedule_that_was_not_restarted_keeps_its_overdue_time(planner):
    planner.put(catch_up=CatchUp.LATEST, every_ms=30 * MINUTE_MS)
    planner.leave_alone(40 * MINUTE_MS)

    planner.do(SetCalendar(-5 * MINUTE_MS), SetCalendar(0))
    planner.pass_time(0)

    assert planner.minutes() == [24 * 60 + 30]


@pytest.mark.parametrize("changes", [(-DAY_MS,), (-DAY_MS, 0)], ids=["set back", "corrected"])
def test_schedules_are_restarted_in_the_same_order_after_a_snapshot(planner, changes):
    planner.put("z")
    planner.put("a")
    *earlier, last = changes
    for offset_ms in earlier:
        planner.do(SetCalendar(offset_ms))
    loaded = copy_of(planner.machine)

    for machine in (planner.machine, loaded):
        now = machine.state.now
        times = {"cluster_time_ms": now.cluster_ms, "wall_time_ms": now.wall_ms}
        machine.apply_entry([SetCalendar(last)], index=now.index + 1, term=now.term, **times)

    numbers = [[each.number for each in m.state.of(Schedules)] for m in (planner.machine, loaded)]
    assert numbers[0] == numbers[1]


def archive_a_run(planner):
    planner.do(SetArchive(TINY._replace(block_rows=1)))
    planner.put()
    planner.pass_time(MINUTE_MS)
    (task,) = planner.tasks()
    planner.do(Cancel(task.id))
    planner.pass_time(2_000)
    assert "s" in planner.machine.state.of(Archive).last_runs
    return task.id


def test_a_time_whose_task_is_archived_does_not_run_again(planner):
    archive_a_run(planner)

    planner.do(SetCalendar(-DAY_MS // 4))
    planner.pass_time(0)
    planner.pass_time(DAY_MS // 4 - 2_000)

    assert planner.minutes().count(24 * 60 + 1) == 1


def test_a_snapshot_keeps_a_last_run_that_is_archived(planner):
    task_id = archive_a_run(planner)

    assert copy_of(planner.machine).state.of(Archive).last_runs == {"s": (task_id, "cancelled")}


def test_a_last_run_that_is_deleted_from_the_archive_is_forgotten(planner):
    delete = DeleteTask(archive_a_run(planner))

    planner.do(with_rows(planner.machine, delete, planner.do(delete)))

    assert not planner.machine.state.of(Archive).last_runs


def test_an_earlier_run_that_is_archived_later_does_not_become_the_last(planner):
    planner.do(SetArchive(TINY._replace(block_rows=1)))
    planner.put(overlap=Overlap.ALLOW)
    planner.pass_time(MINUTE_MS)
    planner.pass_time(MINUTE_MS)
    earlier, last = planner.tasks()

    for task in (last, earlier):
        planner.do(Cancel(task.id))
        planner.pass_time(2_000)

    assert planner.machine.state.of(Archive).last_runs == {"s": (last.id, "cancelled")}

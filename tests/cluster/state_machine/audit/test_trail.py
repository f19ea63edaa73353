"""What the audit trail records, and how long and how much of it is kept."""

import pytest

from quorate.base.values.new_task import NewTask, TypeOptions, Unique, UniqueAmong
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster import codec
from quorate.cluster.state_machine.audit.part import ReadTrail
from quorate.cluster.state_machine.audit.recording import (
    Announce,
    Audited,
    SetAuditRetention,
    record_restore,
)
from quorate.cluster.state_machine.commands import SetCalendar, Signed
from quorate.cluster.state_machine.flow_control.commands import SetLimit
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.messages.sending import Send
from quorate.cluster.state_machine.records.settings import LimitSettings
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.tasks.commands import Cancel, Retry
from quorate.cluster.state_machine.tasks.queries import GetTimeline
from tests.cluster.state_machine.archive.archiving import TINY, Archiving
from tests.cluster.state_machine.conftest import Driver

DAY_MS = 86_400_000


def audited(command, *targets):
    return Audited(Signed(command, "ann"), command.op, "ann", tuple((t, "{}") for t in targets))


def note(action="backup", by="ann", target=None):
    return Audited(Announce(), action, by, ((target, "{}"),))


def records(driver, **filters):
    return driver.machine.answer(ReadTrail(10_000, **filters)).records


def restart(driver):
    loader = codec.StateMachineLoader()
    for frame in codec.dump_state_machine(driver.machine):
        loader.feed(frame)
    driver.machine = loader.finish()


def test_an_action_is_recorded_once_and_a_refused_one_not_at_all(driver):
    driver.submit("a")

    driver.entry(*[audited(Cancel(each), each) for each in ("a", "a", "unknown")])

    assert driver.status("a") == "cancelled"
    assert records(driver) == ((1, 1_000_000, 1_000_000, "cancel", "ann", "a", "{}", True),)


def test_an_archived_task_keeps_its_callers_and_its_retry_is_recorded_once():
    driver = Archiving()
    driver.submit("a", "b")
    driver.entry(Signed(Cancel("a"), "bob"), Cancel("b"))
    driver.after(TINY.after_ms + 1_000)
    assert driver.is_archived("a")

    driver.do(audited(Retry("a"), "a"))

    assert [each.action for each in records(driver)] == ["retry"]
    assert driver.machine.answer(GetTimeline("a")).actors == (None, "bob", "ann")


def test_the_same_settings_are_recorded_again_only_with_a_new_owner(driver):
    for owner in ("shop", "shop", "mail"):
        driver.do(audited(SetLimit("api", LimitSettings(1), owners=(owner,)), owner))

    assert [each.target for each in records(driver)] == ["mail", "shop"]


def test_only_the_types_whose_options_change_are_recorded(driver):
    same, gone, new = (TypeOptions(name, retention_ms=0) for name in ("same", "gone", "new"))
    types = ("same", "gone", "new", "plain")
    driver.do(SetTypeOptions(types, (same, gone)))

    driver.do(audited(SetTypeOptions(types, (same, new)), *types))

    assert [each.target for each in records(driver)] == ["new", "gone"]


def test_a_flood_displaces_only_its_own_records(driver):
    driver.entry(note("backup", "shop"), note("cancel", "ann"))

    driver.entry(*[note("cancel", "shop")] * 6_000)

    numbers = [each.number for each in records(driver)]
    assert numbers == [*range(6_002, 6_002 - 2_607, -1), 2, 1]
    assert driver.machine.answer(ReadTrail(1)).dropped == (("cancel", 6_000 - 2_607),)


def test_a_restarted_node_drops_the_same_records(driver):
    other = Driver()
    for count in (1_000, 1):
        for each in (driver, other):
            each.entry(SetAuditRetention(count), *[note(by=by) for by in "abc" * count])
        restart(other)

        assert other.machine.answer(ReadTrail(9_999)) == driver.machine.answer(ReadTrail(9_999))


def test_records_expire_after_90_days_on_an_idle_cluster(driver):
    driver.do(note())
    assert driver.machine.next_deadline().wall_ms == driver.wall_ms + 90 * DAY_MS

    driver.after(90 * DAY_MS - 1)
    assert records(driver)
    driver.after(1)
    assert not records(driver)


def test_a_new_retention_applies_to_existing_records(driver):
    driver.entry(note(), SetAuditRetention(365 * DAY_MS))

    driver.after(100 * DAY_MS)
    assert records(driver)
    driver.do(SetAuditRetention(30 * DAY_MS))
    assert not records(driver)


def test_clocks_that_are_set_neither_remove_nor_redate_a_record(driver):
    driver.entry(note(), SetCalendar(400 * DAY_MS), note())

    assert [each.date_ms - driver.wall_ms for each in records(driver)] == [400 * DAY_MS, 0]


def test_the_restore_of_an_old_backup_is_kept_from_its_own_date(driver):
    record_restore(driver.machine.state, date_ms=driver.wall_ms + 100 * DAY_MS)

    driver.after(101 * DAY_MS)

    assert [each.action for each in records(driver)] == ["restore"]


def test_a_restore_under_older_rules_records_nothing():
    older = Driver(4)

    record_restore(older.machine.state, date_ms=1)

    assert not records(older)


@pytest.mark.parametrize(
    ("filters", "numbers"),
    [
        ({"action": "drain"}, [3, 2]),
        ({"without": ("drain",)}, [1]),
        ({"by": lambda name: name == "bob"}, [2]),
        ({"target": "w"}, [3]),
        ({"from_ms": 1_000_001}, [3, 2]),
        ({"before_ms": 1_000_001}, [1]),
        ({"cursor": 3}, [2, 1]),
    ],
)
def test_filters_select_records(driver, filters, numbers):
    for each in (note(), note("drain", "bob"), note("drain", target="w")):
        driver.do(each)
        driver.after(1)

    assert [each.number for each in records(driver, **filters)] == numbers


def test_the_log_shows_the_inner_command():
    describe = COMMANDS[Audited].describe

    assert describe(note(by=None)) == {"op": "announce", "action": "backup"}
    assert describe(audited(Cancel("a"))).items() >= {"op": "cancel", "by": "ann"}.items()


@pytest.mark.parametrize(("rules", "target"), [(6, "say"), (NEWEST_VERSION, "first")])
def test_a_message_is_recorded_for_the_task_that_gets_it(rules, target):
    driver = Driver(rules)
    unique = Unique(b"chat", UniqueAmong.UNFINISHED, in_queue=False)

    for task_id in ("first", "second"):
        new = NewTask.of(task_id, "chat", b"", "text/plain", unique=unique)
        driver.do(Audited(Send((new,), "say", b""), "send", "ann", (("say", "{}"),)))

    assert [each.target for each in records(driver)] == [target, target]


def test_details_can_name_a_target(driver):
    driver.do(Audited(Announce(), "cancel_tasks", "sso/Ann", (("acme", '{"queue":"mail"}'),)))
    driver.do(note(by="Ann"))

    assert len(records(driver, target="mail", mentions=('"queue":"mail"',))) == 1

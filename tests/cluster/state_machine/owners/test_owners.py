"""The owners of limits, queues and schedules."""

import random

import pytest

from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, SetLimit, SetQueue
from quorate.cluster.state_machine.flow_control.queries import GetLimit
from quorate.cluster.state_machine.handlers import COMMANDS
from quorate.cluster.state_machine.owners.disowning import Disown, Disowned, Kind
from quorate.cluster.state_machine.owners.records import OWNERS_MAX
from quorate.cluster.state_machine.records.settings import NO_SETTINGS, LimitSettings, QueueSettings
from quorate.cluster.state_machine.schedules.commands import DeleteSchedule, PutSchedule
from quorate.cluster.state_machine.schedules.queries import GetSchedule
from quorate.cluster.state_machine.scheduling.queries import GetQueue
from quorate.cluster.state_machine.scope import AllQueues, UsesQueue, UsesRecord
from quorate.cluster.state_machine.snapshot.writer import dump
from tests.cluster.state_machine.copying import copy_of, load
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.invariants import check
from tests.cluster.state_machine.schedules.schedules import definition
from tests.workloads.owners.clients import draw_change
from tests.workloads.owners.invariants import OwnerPromises


class Item:
    """The item `a` of one kind, whose settings are a number."""

    def __init__(self, kind, version=NEWEST_VERSION):
        self.kind = kind
        self.driver = FlowDriver(version)

    def put(self, number, *owners):
        commands = {
            Kind.LIMIT: SetLimit("a", LimitSettings(number), owners=owners),
            Kind.QUEUE: SetQueue("a", QueueSettings(number), owners=owners),
            Kind.SCHEDULE: PutSchedule("a", definition("a", every_ms=number), owners=owners),
        }
        return self.driver.do(commands[self.kind])

    def delete(self):
        commands = DeleteLimit("a"), SetQueue("a", NO_SETTINGS), DeleteSchedule("a")
        self.driver.do(dict(zip(Kind, commands, strict=True))[self.kind])

    def disown(self, *owners):
        return self.driver.do(Disown(self.kind, "a", owners))

    def read(self):
        """The number and the owners, from a copy of the state machine."""
        queries = dict(zip(Kind, (GetLimit, GetQueue, GetSchedule), strict=True))
        view = copy_of(self.driver.machine).answer(queries[self.kind]("a"))
        if view is None:
            return None
        is_schedule = self.kind is Kind.SCHEDULE
        return view.definition.timing.every_ms if is_schedule else view.settings[0], *view.owners


@pytest.fixture(params=Kind)
def item(request):
    return Item(request.param)


def test_an_item_without_owners_is_adopted_and_changed(item):
    item.put(1)
    item.put(2, "shop", "mail", "shop")

    assert item.read() == (2, "mail", "shop")
    assert item.driver.events[-1].error == f"{item.kind} a belongs to mail, shop"


def test_another_module_shares_an_item_with_the_same_settings(item):
    item.put(1, "shop")

    assert item.put(1, "mail").is_duplicate
    assert (item.read(), item.driver.kinds()) == ((1, "mail", "shop"), ["owners_changed"])


def test_declaring_the_same_again_changes_nothing(item):
    item.put(1, "shop")

    assert item.put(1, "shop").is_duplicate
    assert item.driver.kinds() == []


def test_another_module_cannot_change_an_item(item):
    item.put(1, "shop")

    refused = item.put(2, "mail")

    assert refused.refusal is Refusal.OWNED_BY_OTHERS
    assert f"{item.kind} a belongs to shop" in refused.detail
    assert item.read() == (1, "shop")


@pytest.mark.parametrize(
    ("version", "first", "second", "type_"),
    [
        (NEWEST_VERSION, ("shop",), (), "t"),
        (NEWEST_VERSION, ("shop",), ("shop",), "other"),
        (NEWEST_VERSION, (), (), "other"),
        (10, ("shop",), (), "other"),
    ],
)
def test_only_its_owners_give_a_schedule_another_type(version, first, second, type_):
    driver, old = FlowDriver(version), definition("a")
    driver.do(PutSchedule("a", old, owners=first))

    driver.do(PutSchedule("a", old._replace(spec=old.spec._replace(type="other")), owners=second))

    assert driver.machine.answer(GetSchedule("a")).definition.spec.type == type_


@pytest.mark.parametrize("owners", [(), ("mail",)], ids=["by hand", "by one owner"])
def test_a_change_keeps_the_owners(item, owners):
    item.put(1, "shop", "mail")
    item.put(2, *owners)

    assert item.read() == (2, "mail", "shop")


def test_a_deleted_item_has_lost_its_owners(item):
    item.driver.submit("t", queue="a")  # This keeps the queue's record.
    item.put(1, "shop")
    item.delete()
    item.put(1)

    assert item.read() == (1,)


def test_an_item_is_deleted_with_its_last_owner(item):
    item.put(1, "shop", "mail")

    assert (item.disown("shop"), item.read()) == (Disowned(("mail",)), (1, "mail"))
    assert (item.disown("mail"), item.read()) == (Disowned((), is_deleted=True), None)


@pytest.mark.parametrize("owners", [(), ("shop",)])
def test_an_item_of_a_program_or_of_another_module_is_not_pruned(item, owners):
    item.put(1, *owners)

    assert (item.disown("mail"), item.read()) == (Disowned(owners), (1, *owners))


def test_only_a_queue_can_be_disowned_without_existing():
    limit, queue, schedule = (Item(kind).disown("shop") for kind in Kind)

    assert (limit.refusal, schedule.refusal) == (Refusal.LIMIT_UNKNOWN, Refusal.SCHEDULE_UNKNOWN)
    assert queue == Disowned(())


def test_the_number_of_owners_is_limited(item):
    item.put(1, *(f"m{number:03}" for number in range(OWNERS_MAX)))

    assert item.driver.events[-1].error.endswith("belongs to m000, m001, m002 and 97 more")
    assert item.put(1, "shop").refusal is Refusal.TOO_LARGE


@pytest.mark.parametrize("kind", Kind)
def test_earlier_rules_have_no_owners(kind):
    item = Item(kind, version=3)
    if_missing = SetLimit("a", LimitSettings(1), only_if_missing=True)

    replies = item.put(1, "shop"), item.disown("shop"), item.driver.do(if_missing)

    assert [reply.refusal for reply in replies] == [Refusal.UPGRADE_PENDING] * 3


def test_a_queue_without_settings_has_no_owners():
    item = Item(Kind.QUEUE)
    item.driver.submit("t", queue="a")
    item.put(None, "shop")

    assert item.read() == (None,)


def test_a_limit_can_be_set_only_if_it_is_missing():
    item = Item(Kind.LIMIT)

    for number in (1, 2):
        item.driver.do(SetLimit("a", LimitSettings(number), only_if_missing=True))

    assert item.read() == (1,)


def test_disowning_touches_what_deleting_touches():
    scopes = [COMMANDS[Disown].scope(Disown(kind, "a", ())) for kind in Kind]

    assert [type(each) for (each,) in scopes] == [AllQueues, UsesQueue, UsesRecord]


def test_a_snapshot_with_owners_of_nothing_is_refused():
    item = Item(Kind.LIMIT)
    item.put(1, "shop")
    sections = [
        (*each[:2], ("limit", "default", "b", ("shop",))) if each[1] == "owners" else each
        for each in dump(item.driver.machine)
    ]

    with pytest.raises(ValueError, match="limit b has owners, but does not exist"):
        load(sections)


def test_owners_out_of_order_break_an_invariant():
    item = Item(Kind.LIMIT)
    item.put(1)
    item.driver.machine.state.flow.by_key["a"].owners = ("b", "a")

    assert check(item.driver.machine) == ["limit a has the owners ('b', 'a')"]


@pytest.mark.slow
def test_random_changes_agree_with_the_simulations_model():
    driver = FlowDriver()
    model = OwnerPromises(driver.machine)
    dice = random.Random(1)

    for _ in range(300):
        command = draw_change(dice)
        assert list(model.after([(command, driver.do(command))], ())) == []

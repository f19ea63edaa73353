"""One version of a module's declarations is in force, and one worker at a time applies it."""

import pytest

from quorate.base.values.new_task import TaskSpec
from quorate.base.values.payloads import digest_of_rule
from quorate.base.values.timing import Timing
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.flow_control import changes
from quorate.cluster.state_machine.flow_control.commands import SetLimit, SetQueue
from quorate.cluster.state_machine.owners.disowning import Disown, Kind
from quorate.cluster.state_machine.owners.in_force import (
    Declare,
    PreviewDeclare,
    ReportUnapplied,
    Turn,
)
from quorate.cluster.state_machine.owners.records import Declarations
from quorate.cluster.state_machine.owners.unapplied import FindUnapplied
from quorate.cluster.state_machine.read_only.problems.queries import CountTroubles
from quorate.cluster.state_machine.records.settings import (
    HELD,
    NO_SETTINGS,
    LimitSettings,
    QueueSettings,
)
from quorate.cluster.state_machine.schedules.commands import PutSchedule
from quorate.cluster.state_machine.schedules.records import Definition
from quorate.cluster.state_machine.scheduling.commands import Leave
from quorate.cluster.state_machine.tasks.required_encryption import SetEncryptionRule
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.workflows.conftest import WorkflowDriver

DUE, WAITING, APPLYING = (Turn(**{field: ("shop",)}) for field in Turn._fields)
SETTLED = Turn()
DAILY = Definition(Timing(every_ms=86_400_000), b"", TaskSpec("t", "text/plain", schedule="daily"))


@pytest.fixture
def driver():
    driver = WorkflowDriver()
    for worker in "abc":
        driver.register(worker)
    return driver


def declare(worker, digest, *applied, owner="shop"):
    return Declare(((owner, (("limit crm", digest),)),), worker, applied)


def troubles(driver):
    found = driver.machine.answer(CountTroubles()).result.found
    return {(subject.kind, subject.name): tally.count for subject, tally in found.items()}


def test_the_turn_passes_on_until_a_worker_has_applied(driver):
    first = [driver.do(declare(worker, "1")) for worker in "ab"]
    out_of_turn = driver.do(declare("b", "1", "shop"))
    driver.do(Leave("a"))
    driver.reload()

    assert (first, out_of_turn) == ([DUE, APPLYING], APPLYING)
    assert driver.do(declare("b", "1")) == DUE
    assert driver.do(declare("b", "1", "shop")) == driver.do(declare("c", "1")) == SETTLED


@pytest.mark.parametrize("rival", ["shop", "mail"])
def test_rivals_wait_for_the_last_worker_and_are_then_forgotten(driver, rival):
    driver.entry(declare("a", "1", owner=rival), declare("a", "1", rival, owner=rival))
    early = driver.do(declare("b", "2"))
    driver.do(Leave("a"))
    late = driver.do(declare("b", "2"))
    driver.do(Leave("b"))

    assert (early, late) == (WAITING, DUE)
    assert driver.do(declare("c", "1", owner=rival)).due == (rival,)


def test_only_modules_that_share_work_are_rivals_and_twins_do_not_wait(driver):
    def version(worker, *items, applied=()):
        return Declare((("shop", items),), worker, applied)

    first = ("limit crm", "1"), ("uses mail", "-")
    driver.entry(version("a", *first), version("a", *first, applied=("shop",)))
    driver.reload()

    assert driver.do(version("b", ("limit ads", "1"), ("uses mail", "-"))) == WAITING
    assert driver.do(version("b", ("limit ads", "1"), ("uses blog", "-"))) == DUE
    assert driver.do(version("c", *first, ("type t", "-"))) == SETTLED
    assert driver.machine.answer(FindUnapplied((("limit ads", "-"),))) == ("limit ads",)


def test_a_preview_answers_only_what_would_change_nothing(driver):
    before = driver.machine.answer(PreviewDeclare(declare("a", "1")))
    driver.do(declare("a", "1"))

    previews = [driver.machine.answer(PreviewDeclare(declare(w, "2"))) for w in ("b", "gone")]

    assert (before, previews) == (None, [WAITING, None])


@pytest.mark.parametrize(
    "command",
    [
        SetLimit("crm", LimitSettings(1), worker_id="a"),
        SetQueue("mail", QueueSettings(1), worker_id="a"),
        PutSchedule("daily", DAILY, worker_id="a"),
        Disown(Kind.QUEUE, "mail", ("shop",), worker_id="a"),
        declare("a", "1"),
        ReportUnapplied("a", "text"),
    ],
    ids=lambda command: command.op,
)
def test_a_worker_that_has_gone_changes_nothing(driver, command):
    driver.do(Leave("a"))

    assert driver.do(command).refusal is Refusal.WORKER_LOST


@pytest.mark.parametrize("command", [declare("a", "1"), ReportUnapplied("a", "text")])
def test_records_without_room_are_refused(driver, command):
    driver.machine.state.memory_bytes_max = 1

    assert driver.do(command).refusal is Refusal.CLUSTER_FULL


def test_a_report_is_a_problem_until_it_is_withdrawn(driver):
    driver.entry(*(ReportUnapplied(worker, "text") for worker in "abc"), ReportUnapplied("c", ""))
    driver.reload()

    assert troubles(driver) == {("unapplied", "text"): 2}


def test_the_tasks_of_a_held_queue_wait_for_its_settings(driver):
    driver.do(SetQueue("default", HELD, only_if_missing=True))
    driver.worker("w", slots=3)
    driver.submit("1", "2", "3")
    driver.reload()
    held = driver.held(), driver.task("1").waiting_for, troubles(driver)

    driver.do(SetQueue("default", QueueSettings(2), only_if_missing=True))
    driver.do(SetQueue("default", HELD, only_if_missing=True))

    assert held == ([], "queue", {("unknown_limit", "of its queue"): 3})
    assert driver.held() == ["1", "2"]


def test_a_queue_that_has_lost_its_settings_lately_is_not_held(driver, monkeypatch):
    monkeypatch.setattr(changes, "RESET_QUEUES_MAX", 1)
    for name in ("early", "late"):
        driver.entry(SetQueue(name, QueueSettings(1)), SetQueue(name, NO_SETTINGS))
    driver.reload()

    holds = [SetQueue(name, HELD, only_if_missing=True) for name in ("early", "late")]

    assert [driver.do(hold).is_duplicate for hold in holds] == [False, True]


def test_items_are_compared_with_those_of_quorate_apply_first(driver):
    driver.entry(declare(None, "1", owner="app"), declare("a", "2"), declare("a", "2", "shop"))

    found = [driver.machine.answer(FindUnapplied((("limit crm", digest),))) for digest in "12"]

    assert found == [(), ("limit crm",)]


def test_without_a_record_only_missing_and_hidden_items_are_unapplied(driver):
    driver.entry(SetQueue("held", HELD), SetQueue("set", QueueSettings(1)))
    driver.entry(PutSchedule("daily", DAILY), SetEncryptionRule("pay", "card", ()))
    names = ("limit crm", "queue held", "queue set", "schedule daily", "type t", "encryption t")
    items = (*((name, "") for name in names), ("encryption pay", digest_of_rule("card", ())))

    def find(sees):
        return driver.machine.answer(FindUnapplied(items, sees))

    assert find(None) == find(lambda _: True) == ("limit crm", "queue held", "encryption t")
    assert find(lambda _: False) == ("limit crm", "schedule daily", "encryption t")


def test_the_released_rules_remember_no_queue():
    driver = Driver(version=11)

    driver.entry(SetQueue("mail", QueueSettings(1)), SetQueue("mail", NO_SETTINGS))

    assert driver.machine.state.of(Declarations).reset_queues == {}

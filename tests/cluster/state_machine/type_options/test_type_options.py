"""Default options of task types apply to submissions from every client."""

import pytest

from quorate.base.values.new_task import (
    LEFT_OUT_BITS,
    Backoff,
    Idempotency,
    NewTask,
    Notify,
    Policy,
    TypeOptions,
)
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine.commands import Noted, Refusal
from quorate.cluster.state_machine.scheduling.commands import SetTypeOptions
from quorate.cluster.state_machine.scheduling.queries import GetTypeOptions
from quorate.cluster.state_machine.tasks.commands import Submit, SubmitEach
from quorate.cluster.state_machine.type_options import records as type_options
from quorate.cluster.state_machine.type_options.records import OptionsByType
from tests.cluster.state_machine.conftest import Driver

EVERYTHING = 0b111111111
PAY = TypeOptions(
    "pay",
    queue="money",
    priority=7,
    max_attempts=1,
    backoff=Backoff(1),
    timeout_ms=2,
    ttl_ms=3,
    retention_ms=4,
    requires=("vault",),
    meta=(("team", "finance"),),
)


def pay(task_id="a", *, left_out=EVERYTHING, **fields):
    return Submit((NewTask.of(task_id, "pay", b"1", "json", left_out=left_out, **fields),))


def set_options(driver, *options, types=()):
    return driver.do(SetTypeOptions(types, options))


def test_the_options_of_types_can_be_read(driver):
    set_options(driver, PAY, TypeOptions("other", priority=1))

    assert driver.machine.answer(GetTypeOptions(("unknown", "pay"))) == (PAY,)


def test_what_a_submission_leaves_out_is_as_its_type_says(driver):
    set_options(driver, PAY)

    driver.do(pay())

    task = driver.task("a")
    assert (task.queue, task.priority, task.spec.requires, task.meta) == PAY[1:3] + PAY[8:10]
    assert task.spec.policy == Policy(*PAY[3:8])


def test_what_a_submission_gives_wins(driver):
    set_options(driver, PAY)

    driver.do(pay(left_out=0, queue="mine", meta=(("k", "v"),)))

    task = driver.task("a")
    assert (task.queue, task.priority, task.spec.policy) == ("mine", 4, Policy())
    assert (task.spec.requires, task.meta) == ((), (("k", "v"),))


def test_an_option_of_which_the_type_says_nothing_is_as_it_was_submitted(driver):
    set_options(driver, TypeOptions("pay", max_attempts=1))

    driver.do(pay(queue="of the gateway"))

    task = driver.task("a")
    assert (task.queue, task.spec.policy) == ("of the gateway", Policy(max_attempts=1))


def test_a_worker_is_told_the_meta_of_the_type(driver):
    set_options(driver, TypeOptions("pay", meta=PAY.meta))
    driver.worker()

    driver.do(pay())

    assert driver.leases()[0].meta == PAY.meta


def test_the_newest_options_hold_for_what_comes_after_them(driver):
    set_options(driver, PAY)
    driver.do(pay("a"))

    assert set_options(driver, TypeOptions("pay", queue="bank")) == Noted(is_news=True)
    assert set_options(driver, TypeOptions("pay", queue="bank")) == Noted(is_news=False)
    driver.do(pay("b"))

    assert [driver.task(task_id).queue for task_id in "ab"] == ["money", "bank"]


def test_a_type_that_is_named_without_options_has_none_any_more(driver):
    set_options(driver, PAY, types=("pay",))
    set_options(driver, types=("pay",))

    driver.do(pay())

    assert driver.task("a").queue == "default"


def test_a_repeat_of_the_body_is_the_same_task_though_the_options_changed(driver):
    set_options(driver, PAY)
    driver.do(pay())
    set_options(driver, TypeOptions("pay", queue="bank"))

    reply = driver.do(pay())

    assert [tuple(task) for task in reply.tasks] == [("a", "pending", True)]


def test_a_body_that_says_what_the_options_said_is_another_one(driver):
    set_options(driver, PAY)
    driver.do(pay())

    reply = driver.do(pay(queue="money"))

    assert reply.refusal is Refusal.ID_CONFLICT


def test_a_repeat_of_what_came_before_there_were_options_is_the_same_task(driver):
    driver.do(pay(left_out=0))
    set_options(driver, PAY)

    assert driver.do(pay()).tasks[0].is_duplicate


def test_a_repeated_key_is_the_same_task_though_the_options_changed(driver):
    key = Idempotency("k", b"digest of the body")
    set_options(driver, PAY)
    driver.do(pay("a", idempotency=key))
    set_options(driver, TypeOptions("pay", queue="bank"))

    assert driver.do(pay("b", idempotency=key)).tasks[0].task_id == "a"


def test_tasks_of_several_types_may_come_together(driver):
    set_options(driver, PAY)
    mail = NewTask.of("b", "mail", b"1", "json", left_out=EVERYTHING)

    driver.do(Submit((*pay("a").tasks, mail, *pay("c").tasks)))

    assert [driver.task(task_id).queue for task_id in "abc"] == ["money", "default", "money"]


def test_options_are_bounded_and_the_oldest_go_first(driver, monkeypatch):
    monkeypatch.setattr(type_options, "BYTES_MAX", 2_000)

    set_options(driver, *(TypeOptions(type_, queue="q") for type_ in ("pay", "b", "c")))

    assert [options.type for options in driver.machine.state.of(OptionsByType)] == ["b", "c"]


def test_the_rules_of_version_2_know_no_options():
    driver = Driver(2)

    assert set_options(driver, PAY) == Noted(is_news=False)
    driver.do(pay())

    assert driver.task("a").queue == "default"


def test_options_that_equal_what_was_submitted_change_nothing(driver):
    set_options(driver, TypeOptions("pay", queue="default"))

    driver.do(pay())

    assert driver.machine.state.task("a").spec.plain == pay().tasks[0].spec


def test_submissions_that_share_a_spec_share_what_comes_of_it(driver):
    set_options(driver, PAY)
    (first,) = pay("a").tasks

    driver.do(Submit((first,)))
    driver.do(Submit((first._replace(id="b"),)))

    tasks = [driver.machine.state.task(task_id) for task_id in "ab"]
    assert tasks[0].spec is tasks[1].spec


@pytest.mark.parametrize(("options", "hidden"), [((PAY,), "money"), ((), "default")])
def test_no_task_follows_its_type_into_a_queue_that_the_submitter_may_not_see(
    driver, options, hidden
):
    set_options(driver, *options)
    tasks = pay("named", left_out=0, queue="mail").tasks + pay().tasks

    named, refused = driver.do(SubmitEach(tasks, visible=("ma*",)))

    assert (named.task_id, refused.refusal) == ("named", Refusal.FORBIDDEN)
    assert hidden not in refused.detail
    assert driver.find("a") is None
    driver.do(Submit(tasks, visible=("ma*", f"{hidden[:2]}*")))
    assert driver.task("a").queue == hidden


@pytest.mark.parametrize(
    ("options", "own", "visible", "hidden"),
    [
        ({"notify": Notify("hook")}, None, ("shop",), "notify"),
        ({"notify": Notify("hook")}, None, ("shop", "default"), None),
        ({"notify": Notify("hook"), "queue": "shop"}, None, ("shop",), None),
        ({"notify": Notify("hook", ())}, None, ("shop",), None),
        ({"notify": Notify("hook")}, "notify", ("shop",), None),
        ({"notify": Notify("hook"), "meta": (("a", "b"),)}, "notify", ("shop",), "meta"),
        ({"queue": "money", "meta": (("a", "b"),)}, None, ("shop",), "meta"),
        ({"queue": "money", "meta": (("a", "b"),)}, "meta", ("shop",), None),
        ({"meta": (("a", "b"),)}, None, ("shop",), None),
    ],
)
@pytest.mark.parametrize("version", [4, NEWEST_VERSION])
def test_no_task_takes_an_option_that_is_hidden_from_its_submitter(
    version, options, own, visible, hidden
):
    driver = Driver(version)
    set_options(driver, TypeOptions("pay", **options))
    left_out = sum(bit for name, bit in LEFT_OUT_BITS.items() if name not in ("queue", own))

    (reply,) = driver.do(SubmitEach(pay(left_out=left_out, queue="shop").tasks, visible))

    if hidden and version >= 5:
        assert (reply.refusal, f"`{hidden}`" in reply.detail) == (Refusal.FORBIDDEN, True)
    else:
        assert reply.task_id == "a"

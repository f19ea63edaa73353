"""Limits count exactly the tasks that are leased."""

import pytest

from quorate.base.values.new_task import NewTask
from quorate.base.values.rule_versions import NEWEST_VERSION
from quorate.cluster.state_machine import timers
from quorate.cluster.state_machine.commands import RaiseVersion, Refused
from quorate.cluster.state_machine.flow_control import changes
from quorate.cluster.state_machine.flow_control.commands import (
    DeleteLimit,
    SetLimit,
    SetQueue,
    SettingsChanged,
)
from quorate.cluster.state_machine.flow_control.queries import (
    GetLimit,
    ListLimits,
)
from quorate.cluster.state_machine.machine import StateMachine
from quorate.cluster.state_machine.records.settings import LimitSettings, QueueSettings, Rate
from quorate.cluster.state_machine.tasks.commands import Cancel, Complete, Submit
from tests.cluster.state_machine.conftest import Driver
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.invariants import check

API = (("api", 1),)


def test_a_limit_lets_so_many_tasks_run_and_delays_no_others(driver):
    driver.limit("api", concurrency=2)
    driver.submit("a", "b", "c", "d", limits=API)
    driver.submit("free")
    driver.worker(slots=9)

    assert driver.running() == ["a", "b", "free"]
    assert driver.waits_for("c") == "limit:api"
    assert driver.task("c").waiting_detail == (
        "2 of 2 units of the limit api are in use, and the task needs 1"
    )
    driver.complete("b")
    assert driver.running() == ["a", "free", "c"]


def test_a_place_goes_to_whoever_waits_even_on_another_worker(driver):
    driver.limit("api", concurrency=1)
    driver.worker("v", types=("v",))
    driver.worker("w", types=("w",))
    driver.submit("a", type="v", limits=API)
    driver.submit("b", type="w", limits=API)

    driver.complete("a")

    assert driver.held("w") == ["b"]


def test_a_task_can_take_several_places_of_several_limits(driver):
    driver.limit("api", concurrency=3)
    driver.limit("disk", concurrency=1)
    driver.submit("big", limits=(("api", 2), ("disk", 1)))
    driver.submit("small", limits=API)
    driver.submit("bigger", limits=(("api", 2),))
    driver.submit("disk", limits=(("disk", 1),))
    driver.worker(slots=9)

    assert driver.running() == ["big", "small"]
    assert (
        driver.task("bigger").waiting_detail
        == "3 of 3 units of the limit api are in use, and the task needs 2"
    )
    assert driver.waits_for("disk") == "limit:disk"
    driver.complete("big")
    assert driver.running() == ["small", "bigger", "disk"]


def test_a_limit_counts_tasks_that_run_already(driver):
    driver.submit("a", "b", "c", limits=API)
    driver.worker(slots=2)

    driver.limit("api", concurrency=1)
    driver.complete("a")

    assert driver.machine.answer(GetLimit("api")).in_use == 1
    assert driver.running() == ["b"]
    driver.limit("api", concurrency=2)
    assert driver.running() == ["b", "c"]


def test_under_rules_10_everything_runs_without_its_limit():
    driver = FlowDriver(10)
    driver.limit("api", concurrency=0)
    driver.submit("a", "b", limits=API)
    driver.worker(slots=2)
    assert driver.running() == []

    assert driver.do(DeleteLimit("api")) == SettingsChanged("api")
    assert driver.running() == ["a", "b"]
    assert isinstance(driver.do(DeleteLimit("api")), Refused)


def test_each_tenant_can_have_a_limit_of_its_own(driver):
    driver.limit("api", concurrency=1, per_tenant=True)
    driver.submit("a1", "a2", tenant="a", limits=API)
    driver.submit("b1", "b2", tenant="b", limits=API)
    driver.submit("nobody's", limits=API)
    driver.worker(slots=9)

    assert sorted(driver.running()) == ["a1", "b1", "nobody's"]
    assert driver.task("a2").waiting_detail == (
        "1 of 1 units of the limit api of the tenant a are in use, and the task needs 1"
    )
    driver.limit("api", concurrency=3)
    assert len(driver.running()) == 3
    driver.limit("api", concurrency=4)
    assert len(driver.running()) == 4


def test_a_rate_spreads_the_starts(driver):
    driver.limit("api", rate=Rate(10, 60_000))
    driver.submit("a", "b", "c", limits=API)
    driver.worker(slots=9)

    assert driver.running() == ["a"]
    assert driver.task("b").waiting_detail == (
        "the rate of the limit api allows the next start in 6 s; others may go first"
    )
    assert driver.machine.next_deadline().cluster_ms == 6_000
    driver.after(5_999)
    assert driver.running() == ["a"]
    driver.after(1)
    assert driver.running() == ["a", "b"]


def test_a_snapshot_agrees_when_more_rates_are_due_than_an_entry_has_actions(driver, monkeypatch):
    for name in "xy":
        driver.limit(name, rate=Rate(1, 1_000))
        driver.submit(f"{name}1", f"{name}2", limits=((name, 1),))
    driver.worker(slots=9)
    monkeypatch.setattr(timers, "UNITS_MAX", 1)

    driver.after(1_000)

    driver.machine = copy_of(driver.machine)
    driver.after(1)

    assert driver.running() == ["x1", "y1", "x2", "y2"]


def test_a_burst_may_start_at_once_after_a_pause(driver):
    driver.limit("api", rate=Rate(1, 1_000, burst=3))
    driver.after(60_000)
    driver.submit(*"abcdef", limits=API)
    driver.worker(slots=9)

    assert driver.running() == ["a", "b", "c"]
    driver.after(1_000)
    assert driver.running() == ["a", "b", "c", "d"]


def test_a_queue_can_be_limited(driver):
    driver.queue(max_concurrency=1)
    driver.submit("a", "b")
    driver.submit("other", queue="other")
    driver.worker(slots=9, queues=("default", "other"))

    assert driver.running() == ["a", "other"]
    assert driver.waits_for("b") == "queue"
    assert driver.task("b").waiting_detail == "1 task runs in the queue default, which allows 1"
    driver.complete("a")
    assert driver.running() == ["other", "b"]


def test_a_queue_can_have_a_rate(driver):
    driver.queue(rate=Rate(1, 1_000))
    driver.submit("a", "b")
    driver.worker(slots=9)

    assert (driver.running(), driver.waits_for("b")) == (["a"], "rate")
    driver.after(1_000)
    assert driver.running() == ["a", "b"]


def test_the_tenants_of_a_queue_can_be_limited(driver):
    driver.submit("a1", "a2", tenant="a")
    driver.submit("b1", "b2", tenant="b")
    driver.submit("plain1", "plain2")
    driver.queue(tenant_concurrency=1)
    driver.worker(slots=9)

    assert sorted(driver.running()) == ["a1", "b1", "plain1"]
    assert (driver.waits_for("a2"), driver.waits_for("plain2")) == ("tenant", "tenant")
    driver.complete("b1")
    assert "b2" in driver.running()
    driver.queue()
    assert len(driver.running()) == 5


def test_a_full_queue_refuses_submissions_but_no_retries(driver):
    driver.queue(max_length=2)
    driver.worker()
    driver.submit("a", "b")
    driver.submit("c")

    refused = driver.submit("d")

    assert refused.refusal == "queue_full"
    assert refused.detail.startswith("2 tasks wait in the queue default, and its max_length is 2")
    driver.fail("a")
    driver.after(10_000)
    assert driver.status("a") == "pending"


@pytest.mark.parametrize("end", ["complete", "fail", "cancel", "lose"])
def test_a_place_is_free_however_the_lease_ends(driver, end):
    driver.limit("api", concurrency=1)
    driver.submit("a", "b", limits=API)
    driver.worker("w")
    if end == "complete":
        driver.complete("a")
    elif end == "fail":
        driver.fail("a")
    elif end == "cancel":
        driver.do(Cancel("a"))
        driver.fail("a")
    else:
        driver.after(20_000)
        driver.after(20_000)
        driver.worker("v", slots=2)

    assert driver.running() == ["a" if end == "lose" else "b"]
    assert driver.machine.answer(GetLimit("api")).in_use == 1


def test_a_suspect_gets_a_place_although_others_wait(driver):
    driver.limit("api", concurrency=1)
    driver.submit("suspect", limits=API)
    driver.worker("w")
    driver.after(14_000)
    driver.after(20_000)
    driver.submit(*(f"t{number}" for number in range(20)), limits=API)
    driver.worker("v", slots=2)
    driver.worker("u", slots=2)

    for _ in range(6):
        (running,) = driver.running()
        if running == "suspect":
            break
        driver.complete(running)
    assert driver.running() == ["suspect"]


def test_what_never_fits_says_so(driver):
    driver.limit("api", concurrency=1)
    driver.submit("a", limits=(("api", 2),))
    driver.worker()

    detail = "the task needs 2 units of the limit api, which has only 1"
    assert driver.task("a").waiting_detail == detail


@pytest.mark.parametrize(
    ("tenant", "owner"), [("acme", "tenant acme"), (None, "tasks without a tenant")]
)
def test_the_rate_of_a_tenant_says_whose_it_is(driver, tenant, owner):
    driver.queue(tenant_rate=Rate(1, 5_000))
    driver.submit("a", "b", tenant=tenant)
    driver.worker(slots=2)

    assert driver.waits_for("b") == "rate"
    assert driver.task("b").waiting_detail == (
        f"the rate of the {owner} in the queue default allows the next start in 5 s; "
        "others may go first"
    )


def test_limits_and_settings_are_bounded(driver, monkeypatch):
    monkeypatch.setattr(changes, "LIMITS_MAX", 1)
    monkeypatch.setattr(changes, "SET_QUEUES_MAX", 1)
    driver.limit("a", concurrency=1)
    driver.queue("a", weight=2)

    assert driver.limit("b", concurrency=1).refusal == "limits_full"
    assert driver.queue("b", weight=2).refusal == "queues_full"
    assert driver.limit("a", concurrency=2) == SettingsChanged("a")
    assert driver.queue("a", weight=3) == SettingsChanged("a")


def test_limits_need_later_rules():
    driver = Driver(2)

    for command in (SetLimit("a", LimitSettings(1)), SetQueue("a", QueueSettings(1))):
        assert driver.do(command).refusal == "upgrade_pending"


def test_limits_are_listed_by_name(driver):
    for name in "cab":
        driver.limit(name, concurrency=1)

    page = driver.machine.answer(ListLimits(limit=2))

    assert ([limit.name for limit in page.limits], page.next) == (["a", "b"], "b")
    assert [limit.name for limit in driver.machine.answer(ListLimits(cursor="b")).limits] == ["c"]


def test_the_same_settings_again_change_nothing(driver):
    assert driver.limit("api", concurrency=1).is_new
    assert driver.limit("api", concurrency=1).is_duplicate
    assert driver.queue(weight=2).is_new
    assert driver.queue(weight=2).is_duplicate
    assert driver.queue() == SettingsChanged("default")


@pytest.mark.parametrize("per_tenant", [False, True])
def test_a_corrected_rate_applies_to_tasks_that_wait_already(driver, per_tenant):
    driver.limit("api", rate=Rate(1, 600_000), per_tenant=per_tenant)
    driver.submit("a", "b", limits=API, tenant="acme")
    driver.worker(slots=2)

    driver.limit("api", rate=Rate(10, 60_000), per_tenant=per_tenant)

    driver.after(5_900)
    assert driver.running() == ["a"]
    driver.after(100)
    assert driver.running() == ["a", "b"]


def test_a_corrected_rate_of_a_queue_applies_to_tasks_that_wait_already(driver):
    driver.queue(rate=Rate(1, 600_000), tenant_rate=Rate(1, 600_000))
    driver.submit("a", "b", tenant="acme")
    driver.worker(slots=2)

    driver.queue(rate=Rate(10, 60_000), tenant_rate=Rate(10, 60_000))

    driver.after(6_000)
    assert driver.running() == ["a", "b"]


def test_a_task_that_arrives_when_a_rate_opens_does_not_keep_it_closed(driver):
    driver.limit("api", rate=Rate(1, 1_000))
    driver.submit("a", "b", limits=API)
    driver.worker(slots=9, types=("t",))
    driver.cluster_ms += 1_000

    driver.submit("c", type="other", limits=API)

    assert driver.running() == ["a", "b"]


def test_a_loaded_node_agrees_on_a_task_that_arrives_as_the_rate_of_its_queue_recovers(driver):
    driver.queue(rate=Rate(1, 1_000))
    driver.worker(slots=2)
    driver.submit("first")
    driver.cluster_ms += 1_000
    loaded = copy_of(driver.machine)

    reply = driver.submit("second")
    driver.machine = loaded

    assert driver.submit("second") == reply


def leave_a_suspect(driver):
    """While it waits, limiters reopen only at the end of each entry."""
    driver.submit("suspect", type="deadly")
    for lost in ("u", "v"):
        driver.worker(lost)
        driver.after(20_000)
        driver.after(20_000)


def test_a_tenant_s_limit_counts_a_task_that_arrives_as_its_last_ones_end(driver):
    leave_a_suspect(driver)
    driver.queue(tenant_concurrency=1)
    driver.worker(slots=9, types=("t",))
    driver.submit("running", "waiting", tenant="a")

    new = Submit((NewTask.of("new", "t", b"", "json", tenant="a"),))
    driver.entry(Complete("running", driver.token("running"), b""), Cancel("waiting"), new)
    driver.submit("next", tenant="a")

    assert driver.running() == ["new"]


@pytest.mark.parametrize(
    ("version", "expected"),
    [(4, ["limited", "plain", "waiting"]), (NEWEST_VERSION, ["plain", "waiting", "limited"])],
)
def test_a_copy_agrees_although_it_has_not_seen_a_large_task(version, expected):
    driver = FlowDriver(version)
    leave_a_suspect(driver)
    driver.limit("api", concurrency=2)
    driver.worker(slots=9, types=("t", "other"))
    driver.submit("large", limits=(("api", 2),))
    driver.submit("a", "b", "waiting", limits=API)
    driver.complete("large")
    commands = [Complete(each, driver.token(each), b"", "json") for each in "ab"]
    commands.append(Submit((NewTask.of("limited", "other", b"", "json", limits=API),)))
    commands.append(Submit((NewTask.of("plain", "t", b"", "json"),)))

    started = []
    for machine in (driver.machine, copy_of(driver.machine)):
        driver.machine = machine
        driver.entry(*commands)
        started.append(driver.running())

    assert started == [expected] * 2


def test_an_upgrade_restores_a_tenant_s_limiter_that_version_3_has_lost():
    driver = FlowDriver(version=3)
    leave_a_suspect(driver)
    driver.limit("api", concurrency=5)
    driver.queue(tenant_concurrency=1)
    driver.worker(slots=9, types=("t",))
    driver.submit("other", tenant="b", limits=API)
    driver.submit("running", "waiting", tenant="a")
    new = Submit(tuple(NewTask.of(each, "t", b"", "json", tenant="a") for each in "xyz"))
    with pytest.raises(AssertionError):
        driver.entry(Complete("running", driver.token("running"), b""), Cancel("waiting"), new)
    assert "a waiter has a limiter that is not stored" in check(driver.machine)

    driver.do(RaiseVersion(NEWEST_VERSION))
    driver.complete("x")

    assert driver.running() == ["other", "y"]


def test_a_replaced_state_keeps_no_limiter_of_a_running_task(driver):
    driver.queue(tenant_concurrency=1)
    driver.limit("api", concurrency=1, per_tenant=True)
    driver.worker()
    driver.submit("a", tenant="a", limits=API)
    state = driver.machine.state
    limiters = state.flow.limiters_of(state.task("a").spec)

    list(driver.machine.become(StateMachine()))

    assert [limiter.is_kept for limiter, _ in limiters] == [False, False]

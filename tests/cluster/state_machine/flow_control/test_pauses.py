"""A handler pauses one of its task's limits: no task starts under it until then."""

import pytest

from quorate.base.values.constants import PAUSED_TENANTS_MAX
from quorate.base.values.new_task import Backoff
from quorate.cluster.state_machine.commands import Noted, SetCalendar, Tick
from quorate.cluster.state_machine.flow_control.commands import DeleteLimit, ResumeLimit
from quorate.cluster.state_machine.flow_control.queries import GetLimit
from quorate.cluster.state_machine.scheduling.commands import Offer
from quorate.cluster.state_machine.tasks.commands import Cancel, Fail
from tests.cluster.state_machine.copying import copy_of
from tests.cluster.state_machine.flow_control.conftest import FlowDriver
from tests.cluster.state_machine.invariants import check

API = (("api", 1),)


def pause(driver, task_id, ms=5_000, **fields):
    fields = {"retry_after_ms": ms, "counts": False, "pause": "api"} | fields
    return driver.do(Fail(task_id, driver.token(task_id), "429", **fields))


def view(driver):
    return driver.machine.answer(GetLimit("api"))


@pytest.fixture
def shared(driver):
    """The tasks a and b run under a limit, and c waits for it."""
    driver.limit("api", concurrency=2)
    driver.worker(slots=9)
    driver.submit("a", "b", "c", limits=API, backoff=Backoff(3_000, jitter_thousandths=0))
    return driver


@pytest.fixture
def tenants(driver):
    """The limit is paused for acme, whose only task is gone."""
    driver.limit("api", concurrency=2, per_tenant=True)
    driver.worker(slots=9)
    driver.submit("a", limits=API, tenant="acme")
    pause(driver, "a")
    driver.do(Cancel("a"))
    return driver


@pytest.mark.parametrize("is_copied", [False, True])
def test_no_task_starts_under_a_paused_limit_until_the_pause_ends(shared, is_copied):
    pause(shared, "a")
    assert shared.kinds() == ["limit_paused", "snoozed"]
    if is_copied:
        shared.machine = copy_of(shared.machine)

    shared.submit("free")
    shared.complete("b")
    shared.after(4_999)
    assert shared.running() == ["free"]
    assert shared.machine.next_deadline().wall_ms == shared.wall_ms + 1

    shared.after(1)
    assert shared.running() == ["free", "c", "a"]
    assert "limit_resumed" in shared.kinds()


def test_a_task_and_its_limit_show_the_pause(shared):
    shared.do(SetCalendar(-500))

    pause(shared, "a")

    assert shared.waits_for("c") == "limit:api"
    assert shared.task("c").waiting_detail == "a handler has paused the limit api for 5 s more"
    assert (view(shared).pauses, view(shared).paused_until_ms) == (1, shared.task("a").retry_at_ms)


def test_a_pause_ends_during_an_outage(shared):
    pause(shared, "a")

    shared.wall_ms += 5_000
    shared.do(Tick())

    assert shared.running() == ["b", "c"]


@pytest.mark.parametrize(("second_ms", "end_ms"), [(1_000, 5_000), (9_000, 9_000)])
def test_the_longest_pause_holds(shared, second_ms, end_ms):
    pause(shared, "a", 5_000)
    pause(shared, "b", second_ms)

    assert view(shared).paused_until_ms == shared.wall_ms + end_ms


def test_without_a_delay_the_pause_lasts_as_long_as_the_backoff(shared):
    pause(shared, "a", None, counts=True)

    assert view(shared).paused_until_ms == shared.task("a").retry_at_ms == shared.wall_ms + 3_000


def test_a_pause_without_a_duration_is_none(shared):
    pause(shared, "a", 0)

    assert shared.kinds()[0] == "snoozed"
    assert shared.running() == ["b", "c"]


@pytest.mark.parametrize("status", ["failed", "cancelled"])
def test_the_limit_is_paused_even_if_the_task_ends(shared, status):
    if status == "cancelled":
        shared.do(Cancel("a"))

    pause(shared, "a", counts=True, retry=False)

    assert (shared.status("a"), shared.running()) == (status, ["b"])


def test_a_lost_lease_pauses_nothing(shared):
    reply = shared.do(Fail("a", 99, "429", retry_after_ms=5_000, pause="api"))

    assert (reply.refusal, view(shared).pauses) == ("lease_lost", 0)


@pytest.mark.parametrize(("name", "code"), [("api", "limit_unused"), ("db", "limit_unknown")])
def test_only_an_own_limit_that_exists_can_be_paused(name, code):
    driver = FlowDriver(10)  # Later rules start no task without its limit.
    driver.limit("api", concurrency=1)
    driver.worker()
    driver.submit("other", limits=(("db", 1),))

    assert pause(driver, "other", pause=name).refusal == code
    assert (driver.status("other"), view(driver).pauses) == ("processing", 0)


def test_a_paused_task_is_not_prefetched(driver):
    driver.limit("api", concurrency=9)
    driver.register()
    driver.do(Offer("w", 1, 1, is_standing=True, ahead=(("t", 9),)))
    driver.submit("first", "a", "b", limits=API)
    driver.complete("first")

    pause(driver, "a")

    assert driver.running() == []


@pytest.mark.parametrize("is_copied", [False, True])
def test_a_limit_per_tenant_is_paused_for_one_tenant(tenants, is_copied):
    if is_copied:
        tenants.machine = copy_of(tenants.machine)

    for tenant in ("acme", "other", None):
        tenants.submit(f"of {tenant}", limits=API, tenant=tenant)

    assert tenants.running() == ["of other", "of None"]
    assert "limit api of the tenant acme for 5 s" in tenants.task("of acme").waiting_detail
    assert view(tenants).paused_tenants == (("acme", tenants.wall_ms + 5_000),)
    tenants.after(5_000)
    assert tenants.status("of acme") == "processing"


def test_a_limit_names_only_its_first_paused_tenants(tenants):
    for number in range(PAUSED_TENANTS_MAX):
        tenants.submit(f"t{number}", limits=API, tenant=f"tenant{number:02}")
        pause(tenants, f"t{number}")

    shown = view(tenants)
    assert (shown.pauses, len(shown.paused_tenants)) == (PAUSED_TENANTS_MAX + 1, PAUSED_TENANTS_MAX)


@pytest.mark.parametrize(("tenant", "is_ended"), [(None, True), ("acme", True), ("other", False)])
def test_an_operator_ends_a_pause(tenants, tenant, is_ended):
    tenants.submit("b", limits=API, tenant="acme")

    assert tenants.do(ResumeLimit("api", tenant)) == Noted(is_news=is_ended)
    assert tenants.kinds() == ["limit_resumed", "leased"] * is_ended


def test_an_unknown_limit_cannot_be_resumed(driver):
    assert driver.do(ResumeLimit("api")).refusal == "limit_unknown"


@pytest.mark.parametrize(("per_tenant", "running"), [(False, ["b"]), (True, ["b", "c"])])
def test_new_settings_keep_the_pause_unless_they_change_whom_it_concerns(
    shared, per_tenant, running
):
    pause(shared, "a")

    shared.limit("api", concurrency=9, per_tenant=per_tenant)

    assert shared.running() == running


def test_a_pause_is_deleted_with_its_limit(shared):
    pause(shared, "a")

    shared.entry(*[Cancel(each, force=True) for each in "abc"], DeleteLimit("api"))
    shared.limit("api", concurrency=9)
    shared.submit("d", limits=API)

    assert (shared.running(), view(shared).pauses) == (["d"], 0)


def test_nothing_is_saved_for_a_task_whose_other_limit_is_paused(driver):
    driver.limit("api", concurrency=1)
    driver.limit("db", concurrency=2)
    driver.worker(slots=9)
    driver.submit("holder", limits=(("db", 1),))
    driver.submit("a", limits=API, priority=0)
    driver.submit("saver", limits=(("api", 1), ("db", 2)))
    driver.submit("small", limits=(("db", 1),))
    assert driver.running() == ["holder", "a"]

    pause(driver, "a")

    assert driver.running() == ["holder", "small"]


def test_the_invariants_find_a_pause_that_only_its_timer_knows(shared):
    pause(shared, "a")

    shared.machine.state.flow.by_key["api"].pauses.clear()

    found = " ".join(check(shared.machine))
    assert "the timers of pauses" in found
    assert "the wrong end of a pause" in found

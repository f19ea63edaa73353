"""An erasure leaves nothing of its tenant in the state, and all of the other tenants."""

import pytest

from quorate.base.values.new_task import Idempotency, Notify, Unique, UniqueAmong
from quorate.cluster import codec
from quorate.cluster.state_machine.commands import Refusal
from quorate.cluster.state_machine.erasing.erasures import (
    EraseTenant,
    FinishErasure,
    GetErasure,
    PlanErasure,
)
from quorate.cluster.state_machine.maintenance.mode import BeginMaintenance, EndMaintenance
from quorate.cluster.state_machine.operations.commands import CancelOperation, PurgeQueue
from quorate.cluster.state_machine.records.settings import Rate
from quorate.cluster.state_machine.schedules.commands import PauseSchedule, PutSchedule, RunSchedule
from quorate.cluster.state_machine.tasks.commands import Fail, SubmitEach
from quorate.cluster.state_machine.uploads.changes import AddChunk
from tests.cluster.state_machine.archive.archiving import planned
from tests.cluster.state_machine.erasing.conftest import Leading
from tests.cluster.state_machine.schedules.schedules import definition
from tests.cluster.state_machine.workflows.conftest import new

ERASE = EraseTenant("e", "acme")
DAY_MS = 86_400_000


def progress(driver):
    driver.reload()
    driver.settle()
    return driver.machine.answer(GetErasure("e"))


def erase(driver):
    driver.do(ERASE)
    return progress(driver)


def schedule(driver, tenant, count=1):
    names = [f"{tenant}-{number}" for number in range(count)]
    for_tenant = [
        each._replace(spec=each.spec._replace(tenant=tenant)) for each in map(definition, names)
    ]
    driver.entry(*map(PutSchedule, names, for_tenant))
    driver.entry(RunSchedule(names[0], f"t{driver.index}"), PauseSchedule(names[0], tenant))


def pause(driver, tenant):
    driver.limit("api", per_tenant=True, rate=Rate(1, DAY_MS))
    driver.limit("unused")
    lease = driver.start(f"t{driver.index}", tenant=tenant, limits=(("api", 1),))
    driver.do(Fail(lease.task_id, lease.token, tenant, retry_after_ms=DAY_MS, pause="api"))


def rate(driver, tenant):
    driver.queue(tenant_rate=Rate(1, DAY_MS))
    driver.succeed(f"t{driver.index}", tenant=tenant)


def statistics(driver, tenant):
    for _ in range(12):
        driver.succeed(f"t{driver.index}", tenant=tenant, retention_ms=0)
        driver.after(60_000)


def period(driver, tenant):
    unique = Unique(b"same", UniqueAmong.RECENT, DAY_MS)
    driver.put(f"t{driver.index}", tenant=tenant, unique=unique, ttl_ms=1, retention_ms=0)
    driver.after(10)


def weight(driver, _tenant):
    driver.queue(tenant_weights=(("acme", 2), ("umbrella", 3)))


def upload(driver, tenant):
    lease = driver.start(f"t{driver.index}", tenant=tenant)
    driver.do(AddChunk("", lease.task_id, 0, tenant.encode(), lease.task_id))
    driver.fail(lease.task_id)


def archived(driver, tenant):
    driver.succeed(f"t{driver.index}", b'"%s"' % (tenant.encode() * 200), tenant=tenant)
    driver.archive()


def many_schedules(driver, tenant):
    schedule(driver, tenant, 501 if tenant == "acme" else 1)


@pytest.mark.parametrize(
    "leave", [schedule, many_schedules, pause, rate, statistics, period, weight, upload, archived]
)
def test_an_erasure_removes_each_trace_of_its_tenant_and_none_of_another(driver, leave):
    def traces(name):
        return b"".join(codec.dump_state_machine(driver.machine)).count(name)

    leave(driver, "acme")
    leave(driver, "umbrella")
    others = traces(b"umbrella")
    assert driver.has("acme")

    assert erase(driver).stage == "files"

    assert not driver.has("acme")
    assert traces(b"umbrella") == others > 0


def test_a_row_that_had_expired_before_the_erasure_leaves_its_block(driver):
    driver.succeed("a", tenant="acme", retention_ms=3_000)
    driver.succeed("b", retention_ms=90_000)
    driver.archive()
    driver.after(2_000)
    driver.settle()

    assert erase(driver).deleted == 0

    assert not driver.has("acme")
    assert driver.is_archived("b")


def test_an_erasure_waits_for_handlers_while_other_operations_go_on(driver):
    token = driver.start("a", tenant="acme", key="acme", notify=Notify("hook")).token
    worker = driver.task("a").worker_id
    driver.put("plain")

    assert erase(driver) == ("handlers", 1, (worker,), None)
    assert driver.ids() == ["plain"]
    driver.do(PurgeQueue("p", "default"))
    assert driver.ids() == []
    driver.complete("a", token)

    assert progress(driver) == ("files", 1, (), driver.index)
    assert not driver.has("acme")


def test_only_the_tenant_is_refused_and_only_until_the_end(driver):
    token = driver.start("a", tenant="acme").token
    erase(driver)

    own, derived, other = driver.do(
        SubmitEach((new("b", tenant="acme"), new("c", origin="a"), new("d")))
    )
    driver.block("d", new("child", tenant="acme"))

    assert own.refusal is derived.refusal is Refusal.TENANT_ERASING
    assert other.task_id == "d"
    assert driver.steps("d")["child"].error.startswith("tenant_erasing")
    driver.complete("a", token)
    progress(driver)
    assert driver.do(ERASE).is_duplicate
    assert driver.put("b", tenant="acme").tasks[0].status == "pending"


def test_a_child_that_is_added_behind_the_search_is_erased_too(driver):
    driver.start("parent", tenant="acme")
    driver.do(ERASE)
    found = planned(driver.machine)

    driver.add("parent", new("child"))
    driver.entry(*found)

    assert progress(driver).deleted == 2


def test_no_workflow_runs_again_to_compensate(driver):
    driver.block("parent", new("child"), tenant="acme")
    driver.block("child", new("grandchild", queue="idle"))
    driver.worker(runs_steps=True)
    tokens = driver.machine.state.newest_token

    assert erase(driver).deleted == 3

    assert driver.machine.state.newest_token == tokens


def test_a_late_repetition_brings_nothing_back(driver):
    options = {"tenant": "acme", "idempotency": Idempotency("acme-1", b"digest")}
    driver.put("a", **options)
    erase(driver)

    assert driver.put("a", **options).refusal == "task_deleted"
    assert not driver.has("acme")


def test_a_cancelled_erasure_lets_the_tenant_go_on(driver):
    driver.entry(ERASE, CancelOperation("e"), FinishErasure("e"))

    assert progress(driver).stage == "cancelled"
    assert driver.machine.answer(PlanErasure()) is None
    assert driver.put("a", tenant="acme").tasks[0].status == "pending"


def test_in_maintenance_the_tasks_go_at_once_and_the_rest_afterwards(driver):
    schedule(driver, "acme")
    driver.do(BeginMaintenance())

    assert erase(driver)[:2] == ("maintenance", 1)
    driver.do(EndMaintenance())

    assert progress(driver).stage == "files"


def test_another_operation_is_no_erasure(driver):
    driver.do(PurgeQueue("e", "default"))

    assert driver.do(ERASE).refusal is Refusal.OPERATION_CONFLICT
    assert progress(driver) is None


def test_earlier_rules_refuse_an_erasure():
    assert Leading(4).do(ERASE).refusal is Refusal.UPGRADE_PENDING

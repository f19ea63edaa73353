"""The fixture with declared limits and queues, and with handlers that choose their retries."""

from types import ModuleType

import pytest

from quorate import BlockingClient, Limit, Queue, Retry, task
from quorate.testing import idleness

pytestmark = pytest.mark.slow

HOUR = 3600

crm = Limit("crm", rate="1/hour", per="tenant")
reports = Queue("reports", rate="1/hour")


@task(limits=[crm])
def sync(context, refusals: int = 0) -> int:
    if context.deliveries <= refusals:
        raise Retry(after=5 * HOUR, counts=False, pause=crm)
    return context.deliveries


@task(queue=reports)
def report() -> None: ...


@task
def poll() -> None:
    raise Retry(after=HOUR, counts=False)


def completed(cluster, handler):
    return sum(each.status == "completed" for each in cluster.submitted(handler))


@pytest.mark.parametrize("handler", [sync, report])
def test_declared_settings_apply(quorate_cluster, handler):
    quorate_cluster.serve(handler)
    for _ in range(3):
        handler.submit()

    quorate_cluster.advance(1.5 * HOUR)

    assert completed(quorate_cluster, handler) == 2


@pytest.mark.parametrize("options", [{"queue": "reports"}, {"limits": ["crm"]}])
def test_a_served_module_declares_what_a_handler_only_names(quorate_cluster, options):
    settings, handlers = ModuleType("settings"), ModuleType("handlers")
    settings.crm, settings.reports = crm, reports
    exec("def named(): ...", vars(handlers))  # noqa: S102
    named = task(**options)(handlers.named)
    quorate_cluster.serve(named, settings)
    for _ in range(3):
        named.submit()

    quorate_cluster.advance(1.5 * HOUR)

    assert completed(quorate_cluster, named) == 2


def test_the_test_s_own_settings_replace_declared_ones(quorate_cluster):
    BlockingClient().set_limit("crm", concurrency=100)
    BlockingClient().set_queue("reports", max_concurrency=100)
    quorate_cluster.serve(sync, report)
    for handler in (sync, sync, report, report):
        handler.submit()

    quorate_cluster.run_until_idle()

    assert (completed(quorate_cluster, sync), completed(quorate_cluster, report)) == (2, 2)


def test_run_until_idle_skips_chosen_delays_and_pauses(quorate_cluster):
    quorate_cluster.serve(sync)
    handle = sync.using(tenant="acme").submit(refusals=3)

    quorate_cluster.run_until_idle()

    assert handle.result(timeout=0) == 4


def test_the_output_is_that_of_the_last_run(quorate_cluster):
    @task("spell")
    def spell(context):
        context.emit(context.attempt)
        if context.attempt == 1:
            raise Retry(after=HOUR)
        context.emit("end")

    quorate_cluster.serve(spell)
    handle = spell.submit()

    quorate_cluster.run_until_idle()

    assert list(handle.output()) == [2, "end"]


def test_advance_ends_a_pause_on_time(quorate_cluster):
    quorate_cluster.serve(sync)
    sync.submit(refusals=1)
    sync.submit()

    quorate_cluster.advance(4.5 * HOUR)
    during_pause = completed(quorate_cluster, sync)
    quorate_cluster.advance(2 * HOUR)

    assert (during_pause, completed(quorate_cluster, sync)) == (0, 2)


def test_a_ttl_ends_retries_that_do_not_count(quorate_cluster):
    quorate_cluster.serve(poll)
    handle = poll.using(ttl=2.5 * HOUR).submit()

    quorate_cluster.run_until_idle()

    assert (handle.status(), handle.task()["deliveries"]) == ("expired", 3)


@pytest.mark.long
def test_without_a_ttl_such_retries_are_an_error(quorate_cluster):
    quorate_cluster.serve(poll)
    handle = poll.submit()

    with pytest.raises(RuntimeError, match="has run 1,000 times"):
        quorate_cluster.run_until_idle(timeout=300)

    assert handle.task()["deliveries"] >= idleness.RUNS_MAX

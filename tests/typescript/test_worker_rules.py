"""Each rule of docs/reference/http-workers.md, for the workers in Python and in TypeScript."""

import os
import signal
from contextlib import ExitStack
from uuid import uuid4

import pytest

from quorate import BlockingClient
from quorate.testing import MemoryCluster
from tests.typescript import rule_handlers as rules
from tests.typescript.faulty_proxy import INTERNAL, PASSING, Fault, with_each_fault
from tests.typescript.project import ROOT, Runtime
from tests.waiting import until
from tests.worker.hosts import interrupt_until_ended

pytestmark = pytest.mark.long

LANGUAGES = ["python", "node24"]
in_both = pytest.mark.parametrize("language", LANGUAGES)
# Without a flag, `node` has no WebSocket.
over_each_transport = pytest.mark.parametrize("language", [*LANGUAGES, "node"])
# The runtimes differ in their threads, their signals and their connections.
everywhere = pytest.mark.parametrize("language", [*LANGUAGES, "node", "bun", "deno"])
in_typescript = pytest.mark.parametrize("language", ["node", "node24"])


@pytest.fixture(scope="module")
def lease_seconds():
    """These tests wait for heartbeats."""
    return 3


@pytest.fixture
def queue():
    return str(uuid4())


@pytest.fixture
def start(language, project, proxy, queue, command_line):
    """Starts a worker behind the proxy, and returns its process."""

    def start(*, slots=4, grace=0, **more):
        if language != "python":
            settings = {"queues": [queue], "slots": slots, "graceSeconds": grace, **more}
            runtime = Runtime(project, language, [proxy.url])
            return stack.enter_context(runtime.running("rule_worker", **settings))
        options = (f"--queues={queue}", f"--slots={slots}", f"--drain-seconds={grace}")
        variables = {"PYTHONPATH": str(ROOT), "QUORATE_URL": proxy.url}
        running = command_line.running("worker", rules.__name__, *options, **variables)
        return stack.enter_context(running)

    with ExitStack() as stack:
        yield start


@pytest.fixture
def submit(client, queue):
    return lambda handler, *args, **options: client.submit(
        handler.using(queue=queue, **options), *args
    )


@pytest.fixture
def gate(tmp_path):
    return tmp_path / "gate"


@pytest.fixture
def exporting(submit, gate):
    """Submits a task that runs until the gate exists, and waits until it has begun."""

    def exporting(*, listens, gate=gate, **options):
        handle = submit(rules.export, str(gate), listens, **options)
        next(task for task in handle.watch() if task["last_progress"] == "started")
        return handle

    return exporting


def outcome(handle):
    task = handle.ended(timeout=60)
    return task["status"], task["attempts"]


def state(handle):
    task = handle.task()
    return task["status"], task["attempts"]


def await_heartbeats(proxy, count):
    wanted = len(proxy.requests("heartbeat")) + count
    until(lambda: len(proxy.requests("heartbeat")) >= wanted or proxy.requests("leave"))


@pytest.mark.parametrize(
    ("language", "kind"), [*with_each_fault(), *((each, "node-500") for each in LANGUAGES)]
)
def test_each_request_is_repeated_after_an_error(start, submit, proxy, kind):
    names = {"register", "lease", "heartbeat", "emit", "progress", "complete", "fail"}
    proxy.faults |= dict.fromkeys(names, PASSING.get(kind, INTERNAL))
    good, bad = submit(rules.report, 3), submit(rules.throw, True)

    worker = start()

    assert (outcome(good), outcome(bad)) == (("completed", 0), ("failed", 1))
    assert list(good.output()) == [0, 1, 2]
    assert good.task()["last_progress"] == 3 or kind == "node-429"  # Python drops it then.
    until(lambda: names.isdisjoint(proxy.faults))
    await_heartbeats(proxy, 1)
    assert worker.poll() is None
    assert len({each.parameters["id"] for each in proxy.requests("register")[:2]}) == 1


@over_each_transport
def test_an_error_of_a_proxy_costs_no_result(start, submit, proxy):
    start()
    for status in (500, 520, 403):
        proxy.faults["complete"] = Fault(status)

        assert outcome(submit(rules.block, 0)) == ("completed", 0)
        assert "complete" not in proxy.faults


@over_each_transport
def test_a_worker_gets_only_its_types_and_no_more_than_its_slots(
    start, client, queue, exporting, submit, proxy
):
    other = client.submit("rule.other", queue=queue)
    start(slots=1)
    exporting(listens=True)
    waiting = submit(rules.block, 0)

    await_heartbeats(proxy, 1)

    assert [each.task()["deliveries"] for each in (other, waiting)] == [0, 0]


@over_each_transport
def test_a_handler_gets_its_lease_token_and_its_output_precedes_its_result(start, submit, proxy):
    start()
    handle = submit(rules.report, 2_500)

    assert list(handle.output()) == list(range(2_500))
    assert {each.parameters["lease_token"] for each in proxy.requests("emit")} == {handle.result()}


@in_both
def test_a_task_that_a_handler_submits_has_its_origin(start, submit, client, proxy):
    start()
    handle = submit(rules.derive, tenant="acme")

    derived = client.task(handle.result(timeout=60))

    assert derived["origin"] == handle.id
    assert proxy.requests("submit")[0].parameters["origin_tenant"] == "acme"


@everywhere
def test_a_handler_cannot_block_the_heartbeats(start, submit):
    start()

    task = submit(rules.block, 8).ended(timeout=60)

    assert (task["status"], task["deliveries"]) == ("completed", 1)


@in_both
def test_no_task_times_out_while_it_waits_for_a_handler_that_blocks(start, submit):
    handles = [submit(rules.block, 1, timeout=2.5, max_attempts=1) for _ in range(12)]

    start()

    assert [*map(outcome, handles)] == [("completed", 0)] * 12


@in_typescript  # Python has test_stalled_workers.py.
def test_a_task_that_was_taken_back_from_a_suspended_worker_does_not_start(
    start, submit, proxy, gate
):
    worker = start()
    until(lambda: proxy.requests("lease"))
    gate.touch()

    worker.send_signal(signal.SIGSTOP)
    handle = submit(rules.export, str(gate), False)
    until(lambda: handle.status() == "processing")
    handle.cancel()
    assert outcome(handle) == ("cancelled", 0)
    worker.send_signal(signal.SIGCONT)

    assert outcome(submit(rules.block, 0)) == ("completed", 0)
    assert not gate.with_suffix(".ended").exists()


@in_typescript
def test_a_task_that_was_cancelled_late_in_a_block_does_not_start(start, submit, proxy, gate):
    def has_two_leases():
        heartbeats = proxy.requests("heartbeat")
        return any(len(each.parameters["lease_tokens"]) == 2 for each in heartbeats)

    start()
    os.mkfifo(pipe := gate.with_name("pipe"))
    gate.touch()
    submit(rules.read, str(pipe))

    with pipe.open("w"):
        await_heartbeats(proxy, 3)
        handle = submit(rules.export, str(gate), False)
        # A lease that is still on its way when the block ends may start, like any other.
        # So wait until a heartbeat names it, or until the worker has handed it back.
        until(lambda: has_two_leases() or proxy.requests("release"))
        handle.cancel()

    assert outcome(handle) == ("cancelled", 0)
    assert not gate.with_suffix(".ended").exists()


@over_each_transport
def test_a_handler_that_leaves_its_loop_after_a_cancel_does_not_complete(start, exporting, submit):
    start()
    handle = exporting(listens=True)
    dependent = submit(rules.block, 0, depends_on=[handle.id])

    handle.cancel()

    assert (outcome(handle)[0], outcome(dependent)[0]) == ("cancelled", "cancelled")


@in_both
def test_a_handler_that_never_asks_completes_despite_a_cancel(start, exporting, proxy, gate):
    start()
    handle = exporting(listens=False)

    handle.cancel()
    await_heartbeats(proxy, 2)
    gate.touch()

    assert outcome(handle) == ("completed", 0)


@over_each_transport
def test_a_lost_lease_stops_its_handler_and_is_not_reported(start, exporting, proxy, gate):
    start()

    exporting(listens=True).cancel(force=True)

    until(gate.with_suffix(".ended").exists)
    await_heartbeats(proxy, 1)
    assert proxy.requests("complete") + proxy.requests("fail") == []


@in_both
def test_a_handler_without_a_lease_keeps_its_key_and_slot(start, exporting, submit, proxy, gate):
    start()
    first, second = exporting(listens=False, key="a"), submit(rules.block, 0, key="a")

    first.cancel(force=True)

    until(lambda: any(h.parameters.get("blocked_slots") for h in proxy.requests("heartbeat")))
    assert second.task()["deliveries"] == 0
    gate.touch()
    assert outcome(second) == ("completed", 0)


@over_each_transport
def test_a_result_is_dropped_if_its_lease_is_lost(start, submit, proxy):
    proxy.faults["complete"] = Fault(409, "lease_lost")
    start()

    task = submit(rules.block, 0).ended(timeout=60)

    assert (task["status"], task["attempts"], task["deliveries"]) == ("completed", 0, 2)


@over_each_transport
def test_after_its_session_a_worker_stops_tasks_and_registers_again(start, exporting, client, gate):
    start()
    handle = exporting(listens=True)
    first = handle.task()["worker_id"]

    client.call("leave", {"id": first})

    until(gate.with_suffix(".ended").exists)
    assert next(task for task in handle.watch() if task["deliveries"] == 2)["worker_id"] != first


@over_each_transport
def test_a_worker_does_not_return_to_a_cluster_that_it_has_left(start, submit, proxy, queue):
    old = proxy.target
    start()
    assert outcome(submit(rules.block, 0)) == ("completed", 0)
    with MemoryCluster() as restored, BlockingClient(restored.url) as other:
        proxy.switch_to(restored.url)
        assert outcome(other.submit(rules.block.using(queue=queue), 0)) == ("completed", 0)
        proxy.switch_to(old)
    proxy.seen, waiting = [], submit(rules.block, 0)

    until(lambda: len(proxy.seen) > 12)

    assert proxy.requests("register") == []
    assert waiting.task()["status"] != "completed"


@in_both
def test_no_task_is_stopped_by_the_workers_own_clock(start, exporting, proxy, gate):
    start()
    exporting(listens=True)
    began = proxy.seen[-1].at

    proxy.outage = PASSING["node-503"]
    until(lambda: proxy.seen[-1].at > began + 7)  # More than twice the lease.

    assert not gate.with_suffix(".ended").exists()
    proxy.outage = None


@in_both
def test_a_failure_has_its_exception_and_is_retried_unless_the_handler_gives_up(
    start, submit, proxy
):
    start()

    thrown, given_up = (submit(rules.throw, each).ended(timeout=60) for each in (False, True))

    assert (thrown["attempts"], thrown["error"]) == (2, "TypeError: attempt 2")
    reports = [each.parameters for each in proxy.requests("fail")]
    exception = next(each["exception"] for each in reports if each["error"] == thrown["error"])
    assert exception["type"].endswith("TypeError")
    assert "rule_" in exception["traceback"]
    assert (given_up["attempts"], given_up["error"]) == (1, "no use")


@in_both
def test_data_that_does_not_fit_uses_no_attempt(start, client, queue):
    start()
    handle = client.submit("rule.echo", {"content": b"", "day": []}, queue=queue)

    task = next(task for task in handle.watch() if task["error"])

    assert task["attempts"] == 0
    assert "day" in task["error"]


@over_each_transport
def test_large_values_are_fetched_and_returned(start, submit):
    content = os.urandom(1_500_000)
    start()

    assert submit(rules.echo, content).result(timeout=60) == content


@in_both
@pytest.mark.parametrize("grace", [600, 0])
def test_a_drained_worker_finishes_its_task_and_leaves(
    start, exporting, client, proxy, gate, grace
):
    worker = start(grace=grace)
    handle = exporting(listens=True)

    client.call("drain", {"id": handle.task()["worker_id"]})
    await_heartbeats(proxy, 2)
    gate.touch()

    assert worker.wait(60) == 0
    assert state(handle) == ("completed", 0)
    assert proxy.requests("leave")


@everywhere
@pytest.mark.parametrize("listens", [True, False])
def test_a_stopped_worker_hands_its_tasks_back(start, exporting, proxy, listens):
    proxy.faults["leave"] = PASSING["node-503"]
    worker = start()
    handle = exporting(listens=listens)

    worker.terminate()

    worker.wait(60)
    assert state(handle) == ("pending", 0)
    assert len(proxy.requests("leave")) == 2


@in_both
def test_a_kill_during_the_grace_period_counts_against_no_task(start, exporting, client):
    worker = start(grace=600)
    handle = exporting(listens=False)
    worker_id = handle.task()["worker_id"]

    worker.terminate()
    until(lambda: client.worker(worker_id)["status"] == "draining")
    worker.kill()

    until(lambda: state(handle) == ("pending", 0))
    assert handle.task()["error"] is None


@in_both
def test_a_second_ctrl_c_ends_the_grace_period(start, exporting):
    worker = start(grace=600)
    exporting(listens=False)

    interrupt_until_ended(worker.pid)

    assert worker.wait(60) is not None


@everywhere
def test_a_second_sigterm_does_not(start, exporting, proxy, gate):
    worker = start(grace=600)
    handle = exporting(listens=False)

    for _ in range(2):
        worker.terminate()
        await_heartbeats(proxy, 2)
    gate.touch()

    assert (handle.ended(timeout=60)["status"], handle.task()["deliveries"]) == ("completed", 1)


@in_typescript  # Python's worker ends its process instead.
def test_a_handler_that_outlasts_a_stop_keeps_its_lease(start, exporting, proxy, gate):
    worker = start(exits=False)
    handle = exporting(listens=False, key="a")

    worker.terminate()

    assert worker.stdout.readline() == "stopped\n"
    assert handle.status() == "processing"
    await_heartbeats(proxy, 2)
    gate.touch()
    assert worker.wait(60) == 0
    assert (state(handle), handle.task()["deliveries"]) == (("completed", 0), 1)


@in_both
def test_a_signal_limits_a_drain_that_the_cluster_has_ordered(start, exporting, client, proxy):
    worker = start()
    handle = exporting(listens=True)
    client.call("drain", {"id": handle.task()["worker_id"]})
    await_heartbeats(proxy, 2)

    worker.terminate()

    worker.wait(60)
    assert state(handle) == ("pending", 0)


@in_typescript
def test_a_lease_is_kept_while_its_response_is_on_the_way(start, submit, proxy):
    proxy.lease_delay_heartbeats = 4
    handle = submit(rules.echo, b"slow")

    start()

    assert handle.ended(timeout=60)["deliveries"] == 1


@in_both
@pytest.mark.parametrize(("listens", "end"), [(False, ("completed", 0)), (True, ("failed", 1))])
def test_after_a_timeout_the_handler_decides_the_outcome(
    start, exporting, proxy, gate, listens, end
):
    start()
    handle = exporting(listens=listens, timeout=0.5, max_attempts=1)

    await_heartbeats(proxy, 3)
    gate.touch()

    assert outcome(handle) == end
    assert handle.task()["error"] == ("timeout" if listens else None)


@over_each_transport
def test_a_deployment_fails_a_task_with_one_attempt_instead_of_repeating_it(
    start, exporting, proxy
):
    worker = start()
    handle = exporting(listens=True, max_attempts=1)

    worker.terminate()

    task = handle.ended(timeout=60)
    assert (task["status"], task["deliveries"]) == ("failed", 1)
    assert task["error"].startswith("the task was cut off after its start")
    reports = [each.parameters.get("starting") for each in proxy.requests("heartbeat")]
    assert [task["lease_token"]] in reports


@in_both
def test_a_task_with_one_attempt_leaves_a_worker_that_is_frozen_before_its_start(start, submit):
    frozen = start()
    assert outcome(submit(rules.block, 0)) == ("completed", 0)
    frozen.send_signal(signal.SIGSTOP)
    handle = submit(rules.block, 0, max_attempts=1)

    frozen.kill()
    start()

    assert outcome(handle) == ("completed", 0)


@in_both
def test_a_late_result_completes_a_task_with_one_attempt(start, exporting, client, gate):
    start()
    handle = exporting(listens=False, max_attempts=1)
    client.call("leave", {"id": handle.task()["worker_id"]})
    assert handle.status() == "failed"

    gate.touch()

    until(lambda: handle.status() == "completed")

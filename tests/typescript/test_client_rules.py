"""Each rule of a client's retries, for the clients in Python and in TypeScript."""

import json
import random
from contextlib import ExitStack
from uuid import uuid4

import pytest

from quorate import BlockingClient, QuorateError, Submission, decrypt
from quorate.client.known_cluster import KnownCluster, OtherCluster
from quorate.testing import MemoryCluster
from tests.typescript import handlers, rule_handlers
from tests.typescript.faulty_proxy import INTERNAL, PASSING, Fault, with_each_fault
from tests.typescript.project import Runtime

pytestmark = pytest.mark.long

in_both = pytest.mark.parametrize("language", ["python", "node24"])
# Without a flag, `node` has no WebSocket.
over_each_transport = pytest.mark.parametrize("language", ["python", "node", "node24"])
# The runtimes differ in whether they send a request again by themselves.
everywhere = pytest.mark.parametrize("language", ["python", "node", "node24", "bun", "deno"])
# rule_client.ts has the same calls.
CALLS = {
    "submit": lambda client, queue: client.submit("parked", queue=queue).is_duplicate,
    "submit_batch": lambda client, queue: len(
        client.submit_many([Submission("parked", queue=queue) for _ in range(2)])
    ),
    "declared": lambda client, queue, task_id: (
        client.submit(
            rule_handlers.throw.using(queue=queue, id=task_id), gives_up=True
        ).is_duplicate
    ),
    "task": lambda client, _, task_id: client.handle(task_id).result(),
    "task_output": lambda client, _, task_id: list(client.handle(task_id).output()),
    "signal": lambda client, _, task_id: client.handle(task_id).signal("answer", 1) and None,
    "cancel": lambda client, _, task_id: client.handle(task_id).cancel()["status"],
    "resume": lambda client, _, task_id: client.handle(task_id).resume()["status"],
    "settle": lambda client, _, task_id: client.handle(task_id).resume(
        from_step="charge",
        results={"charge": {"id": "ch_1"}},
        past=["flag"],
        accept=["charge"],
        fail=["ship"],
    ),
    "again": lambda client, _, task_id: client.handle(task_id).resume(
        overtaken=True, from_start=True
    )["status"],
    "retry": lambda client, _, task_id: client.handle(task_id).retry()["status"],
}


@pytest.fixture
def connect(language, project, proxy):
    """Makes a client, as a function that returns a call's value, or its error's code or class."""

    def in_python(urls, patience):
        client = stack.enter_context(BlockingClient(urls, patience_seconds=patience))

        def call(name, *arguments):
            try:
                return CALLS[name](client, *arguments)
            except QuorateError as error:
                return getattr(error, "code", type(error).__name__)

        return call

    def connect(*others, patience=30):
        urls = [*others, proxy.url]
        if language == "python":
            return in_python(urls, patience)
        running = Runtime(project, language, urls).running("rule_client", patienceSeconds=patience)
        process = stack.enter_context(running)

        def call(*given):
            print(json.dumps(given), file=process.stdin, flush=True)
            return json.loads(process.stdout.readline())

        return call

    with ExitStack() as stack:
        yield connect


def stored(client, queue):
    return len(list(client.tasks(queue=queue)))


def cancelled(client):
    return client.submit(handlers.parked).cancel()["id"]


@pytest.mark.parametrize(("language", "kind"), with_each_fault())
def test_a_call_is_repeated_and_takes_effect_once(connect, client, proxy, kind):
    call, queue = connect(), str(uuid4())
    counted, parked = client.submit(handlers.count, 3).id, client.submit(handlers.parked).id
    expected = {
        ("submit_batch", queue): 2,
        ("task", "count", counted): 3,
        ("task_output", "count", counted): [0, 1, 2],
        ("signal", "parked", parked): None,
        ("cancel", "parked", parked): "cancelled",
    }

    proxy.faults["submit"] = PASSING[kind]
    assert isinstance(call("submit", queue), bool)
    for (name, *arguments), value in expected.items():
        proxy.faults[name] = PASSING[kind]
        assert call(name, *arguments) == value
        assert name not in proxy.faults

    assert stored(client, queue) == 3
    first, second = proxy.requests("signal")
    assert first.parameters["id"] == second.parameters["id"]


@in_both
def test_a_result_that_could_not_be_stored_is_an_error(connect, client):
    handle = client.submit(handlers.anything, {"$unreadable": "too large", "output": None})

    assert connect()("task", "anything", handle.id) == "result_unknown"


@everywhere
def test_a_submission_is_no_duplicate_of_its_own_first_attempt(connect, proxy):
    proxy.faults["submit"] = PASSING["lost-response"]

    assert connect()("submit", "any") is False


@everywhere
@pytest.mark.parametrize("verb", ["retry", "resume"])
def test_a_retry_is_repeated_only_if_it_was_not_executed(connect, client, proxy, verb):
    call = connect()
    for fault in PASSING.values():
        if fault.is_executed or fault.code:
            proxy.faults["resume"], proxy.seen = fault, []

            outcome = call(verb, "parked", cancelled(client)), len(proxy.requests("resume"))

            assert outcome == (("OutcomeUnknown", 1) if fault.is_executed else ("pending", 2))


@in_both
def test_a_resume_sends_the_steps_that_it_settles(connect, client, proxy):
    assert connect()("settle", "parked", cancelled(client)) == "invalid"  # It has no such steps.

    (request,) = proxy.requests("resume")
    results, past, accept = [request.parameters[name] for name in ("results", "past", "accept")]
    assert (decrypt(results), past, accept) == ({"charge": {"id": "ch_1"}}, ["flag"], ["charge"])
    assert list(results["charge"]) == ["$encrypted"]  # These clients have a key.


@in_both
def test_a_resume_sends_its_permissions_to_repeat_work(connect, client, proxy):
    connect()("again", "parked", cancelled(client))

    (request,) = proxy.requests("resume")
    assert (request.parameters["overtaken"], request.parameters["from_start"]) == (True, True)


@over_each_transport
def test_a_refusal_is_left_to_the_caller(connect, proxy):
    call = connect()
    for fault in (Fault(429, "queue_full"), Fault(403, "forbidden"), INTERNAL):
        proxy.faults["submit"], proxy.seen = fault, []

        assert (call("submit", "any"), len(proxy.requests("submit"))) == (fault.code, 1)


@in_both
def test_nodes_that_are_down_do_not_hide_why_another_refuses(connect, proxy, free_port):
    call = connect(*(f"http://127.0.0.{host}:{free_port}" for host in (1, 2)), patience=3)
    assert call("submit", "any") is False
    proxy.outage = Fault(429, "cluster_full")

    assert call("submit", "any") == "cluster_full"


@over_each_transport
def test_in_the_end_the_error_says_whether_a_call_may_have_been_executed(connect, proxy):
    call = connect(patience=3)
    assert call("submit", "any") is False
    proxy.outage = PASSING["node-503"]

    unexecuted = call("submit", "any")
    proxy.faults["submit"] = PASSING["node-504"]

    assert (unexecuted, call("submit", "any")) == ("NoQuorum", "OutcomeUnknown")


@over_each_transport
def test_a_dead_node_is_passed_over(connect, client, free_port):
    queue = str(uuid4())

    connect(f"http://127.0.0.1:{free_port}")("submit", queue)

    assert stored(client, queue) == 1


@over_each_transport
def test_a_client_follows_a_restore_and_does_not_return(connect, client, proxy):
    call, queue, outcomes = connect(patience=3), str(uuid4()), []
    with MemoryCluster() as restored, BlockingClient(restored.url) as other:
        for target in (proxy.target, restored.url, proxy.target):
            proxy.target, proxy.faults["submit"] = target, PASSING["proxy-520"]
            outcomes.append(call("submit", queue))

        assert outcomes[2] in ("NoQuorum", "OutcomeUnknown")
        assert (stored(client, queue), stored(other, queue)) == (1, 1)


def test_both_languages_accept_the_same_clusters(project):
    draw, ids = random.Random(1), ["", "a", "b", "c_a", "d_c_a", "e_b"]
    ids += ["_".join(16 * part for part in each.split("_")) for each in ids]
    runs = [[(draw.choice("123"), draw.choice(ids)) for _ in range(8)] for _ in range(300)]
    program = """
        const module = await import(new URL("known-cluster.js", import.meta.resolve("quorate")));
        for (const run of JSON.parse(process.argv[1])) {
            const known = new module.KnownCluster();
            console.log(JSON.stringify(run.map(([url, id]) => known.meet(url, id || undefined))));
        }
    """

    def obstacle(known, url, cluster_id):
        try:
            return known.meet(url, cluster_id)
        except OtherCluster as error:
            return str(error)

    printed = project.call("node", "--input-type=module", "-e", program, json.dumps(runs))

    for run, line in zip(runs, printed.splitlines(), strict=True):
        known = KnownCluster()
        assert json.loads(line) == [obstacle(known, *each) for each in run]


# Python's calls use the WebSocket, whose replies have no headers.
@pytest.mark.parametrize("language", ["node24", "bun", "deno"])
def test_without_websockets_a_client_uses_http_and_obeys_retry_after(connect, proxy):
    proxy.passes_websockets, proxy.faults["submit"] = False, Fault(429, retry_after="1")

    assert connect()("submit", "any") is False

    first, second = proxy.requests("submit")
    assert second.at - first.at > 0.9


@in_both
def test_a_repeated_submission_may_have_other_declared_options(connect, client):
    queue, task_id = str(uuid4()), str(uuid4())
    call = connect()
    call("declared", queue, str(uuid4()))
    (model,) = client.tasks(queue=queue)
    client.submit("rule.throw", model["data"], queue=queue, id=task_id)

    assert call("declared", queue, task_id) is True
    assert call("declared", "other", task_id) == "id_conflict"

"""The packed package against a real node, with a worker in Python and one in TypeScript.

When the project is built, `tsc` also checks rejected.ts.
"""

import base64
import dataclasses
import json
import os
import signal
from datetime import UTC, datetime
from decimal import Decimal
from itertools import permutations
from uuid import uuid4

import httpx
import pytest

from examples.typescript import rendering
from quorate import BlockingClient, Submission, TaskFailed, decrypt, task
from quorate.testing import MemoryCluster
from tests.tokens import write_tokens
from tests.typescript import handlers, node_handlers
from tests.typescript.project import RUNTIMES, Project, Runtime
from tests.typescript.scenarios import InPython, scenarios
from tests.typescript.silent_node import silent_node
from tests.typescript.values import EVERYTHING, drawn
from tests.upgrade.released import LAST, NotInHistory, unpack

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def lease_seconds():
    """These tests wait for heartbeats."""
    return 3


@pytest.fixture(scope="module")
def runtime(request, project, urls):
    return Runtime(project, getattr(request, "param", "node"), urls)


@pytest.fixture(scope="module")
def released(urls, tmp_path_factory):
    """Like `runtime`, with the package, the generated file and the programs of the last release."""
    try:
        root = unpack(LAST, tmp_path_factory.mktemp("released"), (".",))
    except NotInHistory as error:
        pytest.skip(str(error))
    project = Project(tmp_path_factory.mktemp("typescript"))
    project.build(root)
    return Runtime(project, "node", urls)


@pytest.fixture(scope="module")
def _worker(runtime):
    with runtime.running("node_worker", slots=16) as process:
        yield
        process.terminate()
        assert process.wait(30) == 0


@pytest.fixture(scope="module")
def values():
    return drawn(EVERYTHING)


with_worker = pytest.mark.usefixtures("_worker")
# For what depends on the runtime's own values, cryptography, `fetch` or signals.
everywhere = pytest.mark.parametrize(
    "runtime",
    ["node", *(pytest.param(each, marks=pytest.mark.long) for each in RUNTIMES[1:])],
    indirect=True,
)


def started(client, handler, seconds, **options):
    """A task whose handler has begun."""
    handle = client.submit(handler.using(**options), seconds)
    next(task for task in handle.watch() if task["last_progress"] == "started")
    return handle


@pytest.mark.long
def test_a_token_may_change(project, tmp_path):
    tokens = write_tokens(tmp_path / "tokens.toml")
    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        outcomes = Runtime(project, "node", [cluster.url]).evaluate(
            "void (kept.client = new Client({ token: async () => kept.token }))",
            "kept.client.submit('add', 1)",
            f"(kept.token = '{tokens['submit']}', kept.client.submit('add', 1).then(() => 'ok'))",
            f"(kept.token = '{tokens['read']}', kept.client.submit('add', 1))",
            "new Worker({ handlers: { add() {} } }).run()",
        )

    assert [str(each).partition(":")[0] for each in outcomes[1:]] == [
        "RequestRefused 401 unauthorized",
        "ok",
        "RequestRefused 403 forbidden",
        "RequestRefused 401 unauthorized",
    ]


@pytest.mark.long
def test_a_worker_takes_the_current_token(project, tmp_path):
    tokens = write_tokens(tmp_path / "tokens.toml")
    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        (warning,) = Runtime(project, "node", [cluster.url]).evaluate(
            f"""{{
                let token = '{tokens["work"]}', log;
                const warned = new Promise((resolve) => (log = resolve));
                const handlers = {{ change() {{ token = 'unknown'; }} }};
                const worker = new Worker({{ token: () => token, log, handlers }});
                worker.run();
                await new Client({{ token: '{tokens["submit"]}' }}).submit('change');
                return warned.finally(() => worker.stop());
            }}"""
        )

    assert warning.endswith("(unauthorized)")


@everywhere
def test_both_clients_give_what_the_scenarios_expect(runtime, client, tmp_path):
    compare_clients(runtime, client, tmp_path)


def compare_clients(runtime, client, tmp_path, newer=()):
    ours, theirs = scenarios(tmp_path), scenarios(tmp_path)
    for name in newer:
        del ours[name], theirs[name]
    python = InPython(client)

    in_python = {name: [python.perform(*s) for s, _ in steps] for name, steps in ours.items()}
    (in_typescript,) = runtime.run("scenarios", {k: [s for s, _ in v] for k, v in theirs.items()})

    assert in_python == {name: [outcome for _, outcome in steps] for name, steps in ours.items()}
    assert in_typescript == in_python


@pytest.mark.long
def test_a_released_client_gives_what_the_scenarios_expect(released, client, tmp_path):
    compare_clients(released, client, tmp_path, ["added limits", "steps"])


@pytest.mark.long
def test_a_released_worker_passes_generated_values_on(released, client, values):
    queue = str(uuid4())
    with released.running("node_worker", queues=[queue], slots=16):
        handles = client.submit_many(map(node_handlers.relay.using(queue=queue).submission, values))

        assert [each.result(timeout=60) for each in handles] == values


@pytest.mark.long
def test_released_programs_and_generated_files_work_with_this_package(
    released, project, urls, client, values, tmp_path
):
    upgraded = Project(tmp_path)
    upgraded.build(released.project.root, archive=project.archive)
    runtime = Runtime(upgraded, "node24", urls)

    compare_clients(
        runtime, client, tmp_path, ["added limits", "steps"]
    )  # The release lacks its task.
    test_a_released_worker_passes_generated_values_on(runtime, client, values)


@pytest.mark.long
def test_a_released_package_and_this_one_run_the_tasks_of_each_other(released, project, urls):
    for submitting, working in permutations([released, Runtime(project, "node", urls)]):
        queue = str(uuid4())
        submit = f"client.submit('node.shout', {{ word: 'hush' }}, {{ queue: '{queue}' }})"
        with working.running("node_worker", queues=[queue]):
            assert submitting.evaluate(f"(await {submit}).result()") == ["HUSH"]


@everywhere
@with_worker
def test_generated_values_go_to_typescript_and_back(client, values):
    """The TypeScript worker passes each to a Python task, so it crosses four times."""
    handles = client.submit_many(map(node_handlers.relay.submission, values))

    assert [each.result(timeout=60) for each in handles] == values


@with_worker
def test_values_have_their_exact_forms_in_typescript(client, values):
    value = dataclasses.replace(
        values[0],
        wide=2**53 + 1,
        price=Decimal("0.10000000000000000001"),
        content=b"\x00\xff",
        moment=datetime(2030, 1, 31, 12, 0, 0, 1, UTC),
    )

    described = client.submit(node_handlers.describe, value).result(timeout=30)

    assert [described[name] for name in ("wide", "price", "content", "moment")] == [
        "BigInt 9007199254740993",
        "String 0.10000000000000000001",
        "Uint8Array 0,255",
        "String 2030-01-31T12:00:00.000001Z",
    ]


@everywhere
def test_a_value_arrives_exactly_or_fails_with_a_message(runtime):
    def through(value):
        return f"(await client.submit('anything', {{ value: {value} }})).result()"

    expected = {
        through("[2n ** 64n - 1n, -(2n ** 63n), 1e300]"): [f"{2**64 - 1}n", f"{-(2**63)}n", 1e300],
        through("[new Set([1]), { a: undefined }]"): [[1], {}],
        through("new Date(0)"): "1970-01-01T00:00:00.000Z",
        through("2n ** 64n"): "value must be an integer of at most 64 bits, not 1844",
        through("2 ** 53 + 1"): "value is 9007199254740992, which may have been rounded",
        through("{ a: [NaN] }"): "value.a[0] must be a finite number, not NaN",
        through("new Map()"): "not a Map",
        through("new Date(NaN)"): "value is an invalid Date",
        through("'\\ud800'"): "value has half of a surrogate pair",
        through("(kept.self = kept)"): "contains itself, or has more than 63 levels",
        "(await client.submit('add', { a: 2 ** 53 - 1, b: 2 })).result()": (
            "InvalidValue: add: result is 9007199254740993, which a number cannot hold exactly"
        ),
        "(await untyped.submit('add', { a: 2 ** 53 - 1, b: 2 })).result()": "9007199254740993n",
        "client.submit('add', { a: 1.5 })": "add: arguments.a must be an integer, not 1.5",
        "client.submitMany([{ type: 'nothing' }, { type: 'add' }])": "tasks[1]: add: arguments.a",
        "client.submit('total', { line: { price: '1', due: '2030-02-29' } })": (
            'line.due must be a day that exists, not "2030-02-29"'
        ),
        "client.submit('total', { line: { price: '1,50' } })": 'such as "9.90", not "1,50"',
        "client.handle('ask', (await client.submit('parked')).id).signal('answer', 1)": (
            "is not of the type 'ask'"
        ),
        "client.submit('ad', {})": "the generated file has no task type 'ad'",
        "(await client.submit('zeros', { count: 3e6 })).result()": "3000000 bytes",
        through("new Uint8Array(3e6)"): "3000000 bytes",
        "client.handle('add', '../workers')": "a task's id must be a UUID",
        "client.handle('add', (await client.submit('parked')).id).cancel()": "404 task_unknown",
    }  # fmt: skip

    outcomes = runtime.evaluate(*expected)

    for wanted, outcome in zip(expected.values(), outcomes, strict=True):
        assert wanted in outcome if isinstance(wanted, str) else wanted == outcome, outcome


def test_times_keys_and_flags_are_checked_as_python_reads_them(runtime):
    good = {"start": "12:30:00", "length": "-P1DT0.5S", "by_colour": {"red": 1, "2": 2}}
    good |= {"by_number": {"-7": 1}, "by_day": {"2030-01-31": 1}, "rights": 3}
    bad = {
        "start: '24:00'": 'start must be a string such as "12:30:00", not "24:00"',
        "length: '90 min'": 'length must be a duration such as "PT1H30M", not "90 min"',
        "length: 'PT0.0000001S'": 'not "PT0.0000001S"',
        "by_colour: { blue: 1 }": 'by_colour: a key must be "red" or "2", not "blue"',
        "by_number: { 1.5: 1 }": 'by_number: a key must be an integer, not "1.5"',
        "by_day: { '2030-02-29': 1 }": 'a key must be a day that exists, not "2030-02-29"',
    }

    result, *errors = runtime.evaluate(
        f"(await client.submit('plan', {{ plan: {json.dumps(good)} }})).result()",
        *(f"client.submit('plan', {{ plan: {{ {field} }} }})" for field in bad),
    )

    assert result == good
    for wanted, error in zip(bad.values(), errors, strict=True):
        assert error.startswith("InvalidValue: plan: arguments.plan.")
        assert error.endswith(wanted)


def test_a_field_does_not_get_its_default_by_mistake(runtime):
    def total(line):
        return f"(await client.submit('total', {{ line: {line} }})).result()"

    misspelt, superfluous, computed, allowed = runtime.evaluate(
        total("{ price: '1.10', quantiy: 7 }"),
        total("{ price: '1.10', quantity: 7, due: undefined, colour: 'red' }"),
        total("new (class { price = '1.10'; get quantity() { return 7; } })()"),
        "(await client.submit('label', { labels: { colour: 'red' } })).result()",
    )

    assert misspelt.endswith(
        "quantiy is unknown, and may be a misspelling of the omitted 'quantity'"
    )
    assert "line.colour is not declared, so Python would drop it" in superfluous
    assert computed == "7.70"
    assert allowed == {"name": "", "colour": "red"}


def test_an_unknown_option_is_refused(runtime):
    handle = f"client.handle('ask', '{uuid4()}')"
    expected = {
        "new Client({ url: 'elsewhere' })": "unknown option 'url', expected one of: tasks, urls,",
        "new Client('elsewhere')": "the options must be an object with: tasks, urls,",
        "new Worker({ queue: 'node', handlers: { add() {} } })": "unknown option 'queue'",
        "new Worker({ graceSeconds: NaN, handlers: { add() {} } })": "graceSeconds must be at",
        "client.submitMany([{ type: 'nothing' }], { delay: 60 })": "unknown option 'delay'",
        f"{handle}.task({{ wait: 1 }})": "unknown option 'wait'",
        f"{handle}.result({{ timeout: 1 }})": "unknown option 'timeout', expected one of: signal",
        f"{handle}.ended(AbortSignal.abort())": "the options must be an object with: signal",
        f"{handle}.watch({{ timeout: 1 }}).next()": "unknown option 'timeout'",
        f"{handle}.output({{ on_gap() {{}} }}).next()": "unknown option 'on_gap'",
        f"{handle}.signal('answer', 1, {{ key: 'a' }})": "unknown option 'key'",
        f"{handle}.retry({{ anew: [] }})": "unknown option 'anew'",
        f"{handle}.retry({{ keep_keys: false }})": "`keep_keys: false` needs `from`",
        f"{handle}.cancel(true)": "the options must be an object with: force, signal",
    }

    outcomes = runtime.evaluate(*expected)

    for wanted, outcome in zip(expected.values(), outcomes, strict=True):
        assert str(outcome).startswith(f"TypeError: {wanted}")


@everywhere
def test_a_wait_can_be_aborted_and_a_dead_node_is_passed_over(runtime, urls, free_port):
    dead = f"127.0.0.1:{free_port}"

    aborted, passed_over, given_up = runtime.evaluate(
        "(await client.submit('parked')).result({ signal: AbortSignal.timeout(50) })",
        f"(await new Client({{ urls: '{dead},{urls[0]}' }}).submit('add', {{ a: 1 }})).result()",
        f"new Client({{ urls: '{dead}', patienceSeconds: 0.1 }}).submit('add', 1)",
    )

    assert aborted.startswith("TimeoutError")
    assert passed_over == 2
    assert given_up.startswith(f"NoQuorum: request to http://{dead} failed")


@everywhere
def test_after_a_lost_response_only_harmless_requests_are_repeated(runtime):
    with silent_node("one") as (ours, requests), silent_node("two") as (stranger, strangers):
        _, submitted, retried = runtime.evaluate(
            f"(await fetch('{ours}/livez')).text()",  # Loading `fetch` can take a second.
            f"(kept.client = new Client({{ urls: '{ours},{stranger}', patienceSeconds: 1 }}))"
            ".submit('add', 1).catch((error) => [error.name, ...error.taskIds])",
            f"kept.client.handle('add', '{uuid4()}').retry()",
        )

    ids = [body["id"] for path, body in requests if path == "/tasks"]
    assert len(ids) > 1
    assert submitted == ["OutcomeUnknown", *set(ids)]
    assert retried.startswith("OutcomeUnknown")
    assert len(requests) == len(ids) + 1
    assert strangers == []


@pytest.mark.long
def test_a_reader_learns_that_the_output_has_restarted(runtime, tmp_path):
    def read(name, options):
        return f"""{{
            const seen = [], marker = '{tmp_path / name}';
            const handle = await client.submit('fails_once', {{ marker }});
            for await (const value of handle.output({options})) {{
                if (seen.push(value) > 1) continue;
                await handle.ended(); await handle.retry(); await handle.ended();
            }}
            return seen;
        }}"""

    told, untold = runtime.evaluate(
        read("one", "{ onRestart: () => seen.push('restart') }"), read("two", "")
    )

    assert told == ["first", "restart", "second"]
    assert untold.startswith("Restarted: ")


def test_only_encrypted_parts_are_hidden_from_the_cluster(runtime, client):
    data = "{ customers: [{ country: 'DE', iban: 'DE89' }], pin: Uint8Array.of(1, 2) }"

    task_id, result, without_key, with_other_key, misfit = runtime.evaluate(
        f"(kept.handle = await client.submit('verify', {data})).id",
        "kept.handle.result()",
        f"new Client({{ tasks, encryptionKeys: '' }}).submit('verify', {data})",
        f"new Client({{ tasks, encryptionKeys: 'one:{'ab' * 32}' }})"
        ".handle('verify', kept.handle.id).result()",
        "client.submit('verify', { customers: [], pin: 'hunter2' })",
    )

    stored = client.task(task_id)["data"]
    assert result == ["DE89", "2 bytes"]
    assert stored["customers"][0]["country"] == "DE"
    assert "DE89" not in repr(stored)
    assert decrypt(stored["pin"]) == b"\x01\x02" != stored["pin"]
    assert without_key.startswith("EncryptionError: an encrypted value needs a key")
    assert with_other_key.startswith("EncryptionError: the key 'one' cannot decrypt")
    assert misfit.endswith(
        "pin must be a Uint8Array, not this string (encrypted, so it is not shown)"
    )


@everywhere
@with_worker
def test_both_languages_encrypt_compared_values_to_the_same_bytes(runtime, client):
    """The lengths cover each case of padding, and of a string's header."""
    own, lengths = uuid4(), [*range(36), 255, 256, 70_000]
    handles = client.submit_many(
        node_handlers.shout.using(idempotency_key=f"{own}-{n}").submission("a" * n) for n in lengths
    )

    (repeated,) = runtime.evaluate(
        f"(await client.submitMany({lengths}.map((n) => ({{ type: 'node.shout',"
        f" data: {{ word: 'a'.repeat(n) }}, idempotency_key: '{own}-' + n }})))).map((h) => h.id)"
    )

    assert repeated == [each.id for each in handles]
    assert [each.result(timeout=30) for each in handles] == ["A" * n for n in lengths]


def test_unique_finds_a_task_with_equal_encrypted_values(runtime):
    options = f"{{ unique: 'waiting', queue: '{uuid4()}' }}"
    submit = f"(await client.submit('node.shout', {{ word: 'hush' }}, {options})).isDuplicate"

    assert runtime.evaluate(submit, submit) == [False, True]


def test_during_a_rotation_unique_compares_encrypted_values_only_by_a_key(runtime):
    submit = (
        f"new Client({{ tasks, encryptionKeys: 'one:{'ab' * 32},two:{'cd' * 32}' }})"
        f".submit('node.shout', {{ word: 'hush' }}, {{ unique: 'waiting', queue: '{uuid4()}',"
    )

    refusal, is_duplicate = runtime.evaluate(
        f"{submit} }})", f"(await {submit} unique_key: 'row-7' }})).isDuplicate"
    )

    assert refusal.startswith("EncryptionError: unique tasks and debouncing cannot compare")
    assert is_duplicate is False


def test_a_handler_derives_tasks_and_reports_any_progress(runtime, client):
    ((parent, child, progress),) = runtime.evaluate(
        f"""{{
            const queue = '{uuid4()}';
            const worker = new Worker({{ queues: [queue], handlers: {{ async derive(_, context) {{
                context.progress({{ checkpoint: 1, progress: 2 }});
                return (await context.submit('nothing')).id;
            }} }} }});
            worker.run();
            const handle = await untyped.submit('derive', null, {{ queue }});
            const task = await handle.ended().finally(() => worker.stop());
            return [task.id, task.result, task.last_progress];
        }}"""
    )

    assert client.task(child)["origin"] == parent
    assert progress == {"checkpoint": 1, "progress": 2}


@with_worker
def test_a_worker_stores_nothing_of_a_secret_in_clear(client):
    good, bad = (client.submit(node_handlers.shout, word) for word in ("hush", "bad-hush"))

    assert list(good.output()) == ["hush"]
    assert good.ended()["last_progress"] == "hush"
    assert bad.ended()["error"].startswith("RangeError")
    stored = [
        client.task(good.id),
        client.task(bad.id),
        client.call("task_output", {"id": good.id}),
    ]
    assert "hush" not in repr(stored).lower()


@everywhere
def test_a_worker_logs_no_secret(runtime):
    (logged,) = runtime.evaluate(
        f"""{{
            const [queue, logged] = ['{uuid4()}', []];
            const log = (...parts) => logged.push(parts.join(' '));
            const shout = ({{ word }}) => {{ throw new RangeError(`${{word}}\\n  at ${{word}}`); }};
            const handlers = {{ 'node.shout': shout }};
            const worker = new Worker({{ tasks, queues: [queue], log, handlers }});
            worker.run();
            const handle = await client.submit('node.shout', {{ word: 'hush' }}, {{ queue }});
            await handle.ended().finally(() => worker.stop());
            return logged.join();
        }}"""
    )

    assert "failed RangeError: ***\n    at " in logged
    assert "hush" not in logged


@with_worker
def test_a_python_workflow_calls_typescript_as_a_child(client):
    assert client.submit(handlers.parent, "hello").result(timeout=30) == "HELLO"


@with_worker
def test_a_worker_sends_output_in_order_before_its_result(client):
    handle = client.submit(node_handlers.count, 2_500)

    assert list(handle.output()) == list(range(2_500))
    assert handle.task()["last_progress"] == 2_500


@with_worker
def test_a_worker_takes_an_object_that_names_the_only_parameter(client):
    handle = client.submit("node.reverse", {"content": b"ab"}, queue="node")

    assert handle.result(timeout=20) == b"ba"


@everywhere
@with_worker
@pytest.mark.long
def test_a_worker_takes_and_returns_large_values(client):
    content = os.urandom(3_000_000)

    assert client.submit(node_handlers.reverse, content).result(timeout=60) == content[::-1]


@with_worker
@pytest.mark.long
def test_a_worker_takes_a_large_value_that_was_sent_as_json(client, urls):
    content = os.urandom(2_000_000)
    task = {"type": "node.reverse", "data": {"$bytes": base64.b64encode(content).decode()}}

    task_id = httpx.post(f"{urls[0]}/tasks", json=task | {"queue": "node"}, timeout=60).json()["id"]

    assert client.handle(task_id).result(timeout=60) == content[::-1]


def test_a_child_with_a_wrong_result_pauses_and_one_that_gives_up_fails(project):
    @task("order")
    async def order(context, how: str):
        await context.step("ship", Submission("node.fail", {"how": how}, queue="node"))

    with MemoryCluster() as cluster, BlockingClient() as client:
        cluster.serve(order)
        with Runtime(project, "node", [cluster.url]).running("node_worker", slots=2):
            node_handlers.count.submit(0).result(timeout=30)  # The worker has registered.
            client.call("set_type_options", {"options": {"node.fail": {}}})  # It states attempts.
            with pytest.raises(RuntimeError, match="the result cannot be reported"):
                order.submit("wrong result").result()
            with pytest.raises(TaskFailed, match="no use"):
                order.submit("give up").result()


@with_worker
@pytest.mark.parametrize(
    ("how", "attempts", "error"),
    [
        ("throw", 2, "TypeError: attempt 2"),
        ("give up", 1, "no use"),
        ("wrong result", 1, 'node.fail: result must be an integer, not "seven"'),
    ],
)
def test_a_failure_is_retried_if_that_can_help(client, how, attempts, error):
    with pytest.raises(TaskFailed) as failure:
        client.submit(node_handlers.fail, how).result(timeout=30)

    assert failure.value.error.endswith(error)
    assert failure.value.task["attempts"] == attempts


@with_worker
def test_wrong_data_does_not_reach_a_handler(client):
    handle = client.submit("node.count", "ten", queue="node")

    task = next(task for task in handle.watch() if task["error"])
    handle.cancel()

    assert task["error"].endswith('node.count: arguments.until must be an integer, not "ten"')
    assert task["attempts"] == 0


@with_worker
@pytest.mark.long
def test_the_progress_of_a_handler_arrives_while_it_blocks_its_thread(client):
    handle = started(client, node_handlers.block, 4)

    assert (handle.status(), handle.ended(timeout=60)["status"]) == ("processing", "completed")


@pytest.mark.long
def test_a_timeout_stops_a_handler_and_frees_its_slot(runtime, client):
    queue = str(uuid4())
    with runtime.running("node_worker", queues=[queue], slots=1) as worker:
        client.submit(node_handlers.wait.using(queue=queue, timeout=0.5, max_attempts=1), 600)
        following = client.submit(node_handlers.wait.using(queue=queue), 0)

        assert following.result(timeout=30) == "waited"
        assert worker.stdout.readline() == "the task has timed out\n"


@pytest.mark.long
def test_a_stopped_worker_finishes_short_tasks_and_hands_back_long_ones(runtime, client):
    queue = str(uuid4())
    with runtime.running("node_worker", queues=[queue], graceSeconds=2) as worker:
        long, short = (started(client, node_handlers.wait, n, queue=queue) for n in (600, 0.5))

        worker.terminate()

        assert worker.wait(30) == 0
    assert short.status() == "completed"
    assert (long.status(), long.task()["attempts"]) == ("pending", 0)


@pytest.mark.long
def test_a_worker_that_was_frozen_registers_again(runtime, client):
    queue = str(uuid4())
    with runtime.running("node_worker", queues=[queue]) as worker:
        handle = started(client, node_handlers.wait, 600, queue=queue)

        worker.send_signal(signal.SIGSTOP)
        next(task for task in handle.watch() if task["status"] != "processing")
        worker.send_signal(signal.SIGCONT)

        assert worker.stdout.readline() == "the task's lease is lost\n"
        assert any(task["deliveries"] == 2 for task in handle.watch())


def test_a_python_worker_leaves_the_declared_task_of_the_example_alone(client):
    handle = client.submit(rendering.render, "text")

    task = handle.task()
    handle.cancel()

    assert (task["status"], task["deliveries"]) == ("pending", 0)
    assert "tag" in task["waiting_detail"]


@everywhere
def test_the_example_of_the_guide_streams_a_story(runtime):
    with runtime.running("example/worker") as worker:
        text, cancelled, unknown = runtime.run("browser")
        worker.terminate()
        assert worker.wait(30) == 0

    text = text.replace(":\n\n", "")  # They keep a quiet connection open.
    events = [[part.partition(": ")[2] for part in e.split("\n")] for e in text.split("\n\n")[:-1]]
    words = [json.loads(data) for event, data in events if event == "word"]
    assert "".join(words) == "Once upon a time there was <a queue>. "
    assert json.loads(events[-1][1]) == {
        "words": 8,
        "html": "<p>Once upon a time there was &lt;a queue>.</p>",
    }
    assert cancelled.endswith('event: failed\ndata: "TaskCancelled"\n\n')
    assert unknown.endswith('event: failed\ndata: "RequestRefused"\n\n')


def test_a_record_gets_the_member_that_names_its_parameter_as_in_python(project):
    record = {"type": "object", "properties": {"customer": {"type": "integer"}}}
    dropping = [record, {"anyOf": [{"$ref": "Filter"}, {"type": "null"}]}]
    keeping = [record | {"additionalProperties": True}, record | {"properties": {"it": {}}}, {}]
    data = {"it": {"customer": 7}}
    program = """
        const module = new URL("declarations.js", import.meta.resolve("quorate"));
        const { TaskType } = await import(module);
        const [Filter, schemas, data] = JSON.parse(process.argv[1]);
        for (const it of schemas) {
            const schema = { type: "object", properties: { it } };
            const tasks = { any: { parameters: ["it"], arguments: { schema } } };
            const type = new TaskType("any", { definitions: { Filter }, tasks });
            console.log(JSON.stringify(await type.received(data, null)));
        }
    """

    given = json.dumps([record, dropping + keeping, data])
    printed = project.call("node", "--input-type=module", "-e", program, given)

    assert [*map(json.loads, printed.splitlines())] == [data] * 2 + [{"it": data}] * 3

"""What programs rely on beyond single calls: unions, errors, shared connections and caches."""

from uuid import uuid4

import pytest

from quorate.testing import MemoryCluster
from tests.tokens import write_tokens
from tests.typescript import handlers
from tests.typescript.project import RUNTIMES, Runtime

pytestmark = pytest.mark.long

everywhere = pytest.mark.parametrize("name", RUNTIMES)
on_node = pytest.mark.parametrize("name", ["node"])


@pytest.fixture
def runtime(project, name, urls):
    return Runtime(project, name, urls)


@on_node
def test_typescript_reads_what_python_has_meant(runtime):
    assert runtime.evaluate(
        "(await client.submit('pay', { cents: 100 })).result()",
        "(await client.submit('feed', { pet: { kind: 'cat' } })).result()",
        "client.submit('feed', { pet: {} })",
    ) == [
        {"reason": "card expired"},
        {"total": "0", "notes": []},
        "InvalidValue: feed: arguments.pet.kind is missing",
    ]


@on_node
def test_checking_a_recursive_union_reads_each_term_equally_often(runtime):
    program = """{
        const inner = { anyOf: [{ $ref: 'and' }, { $ref: 'or' }, { type: 'null' }] };
        const of = (op) => ({ type: 'object', properties: { inner, op: { enum: [op] } } });
        const search = { parameters: [], arguments: { schema: inner } };
        const own = { definitions: { and: of('and'), or: of('or') }, tasks: { search } };
        let reads = 0;
        const term = (left) => ({ get inner() { reads++; return left ? term(left - 1) : null; }, op: 'or' });
        await new Client({ tasks: own }).submit('search', term(TERMS - 1));
        return reads / TERMS;
    }"""  # noqa: E501

    few, many = runtime.evaluate(*(program.replace("TERMS", each) for each in ("2", "6")))

    assert few == many


@everywhere
def test_a_task_keeps_the_reason_of_whatever_is_thrown(runtime):
    expected = {
        "new TypeError('fetch failed', { cause: new AggregateError([new Error('refused')]) })": (
            "TypeError: fetch failed; caused by AggregateError; caused by Error: refused"
        ),
        "{ status: 402, cents: 1n }": 'Error: {"status":402,"cents":"1"}',
        "{ message: 'declined', code: 'E42', key: 'secret' }": "Error: declined (E42)",
        "{ status: 401, headers: { key: 'secret' } }": 'Error: {"status":401,"headers":"…"}',
        "Object.create(null)": "Error: {}",
        "((error) => (error.cause = error))(new Error('again'))": "Error: again",
        "new Proxy({}, { get() { throw 1; } })": "Error: a value that cannot be shown",
        "undefined": "Error: undefined",
    }

    (errors,) = runtime.evaluate(
        f"""{{
            const [queue, thrown] = ['{uuid4()}', [{", ".join(expected)}]];
            const handlers = {{ raise(at) {{ throw thrown[at]; }} }};
            const worker = new Worker({{ queues: [queue], handlers, log: (_, error) => `${{error}}` }});
            worker.run();
            const handles = await untyped.submitMany(
                thrown.map((_, data) => ({{ type: 'raise', data, queue, max_attempts: 1 }})));
            const errors = handles.map(async (each) => (await each.ended()).error);
            return Promise.all(errors).finally(() => worker.stop());
        }}"""  # noqa: E501
    )

    assert errors == list(expected.values())


@everywhere
def test_no_answer_comes_from_a_cache(runtime):
    assert runtime.evaluate(
        """{
            const [real, modes] = [fetch, new Set()];
            globalThis.fetch = (url, init) => (modes.add(init.cache), real(url, init));
            await (await client.submit('nothing')).result();
            return [...modes];
        }"""
    ) == [["no-store"]]


@on_node
def test_a_cancel_names_the_compensations_that_go_on(runtime, client):
    handle = client.submit(handlers.undo)
    next(task for task in handle.watch() if task["status"] == "blocked")

    _, spared = runtime.evaluate(
        f"client.handle('undo', '{handle.id}').cancel({{ onSpared: (all) => (kept.all = all) }})",
        "kept.all",
    )

    assert spared == handle.cancel()["spared"]


@pytest.mark.parametrize(
    ("name", "count"), [("node-websocket", 50), ("node24", 1_200), ("bun", 1_200), ("deno", 50)]
)
def test_concurrent_calls_share_a_connection(project, name, proxy, count):
    (results,) = Runtime(project, name, [proxy.url]).evaluate(
        f"""{{
            const [queue, numbers] = ['{uuid4()}', [...Array({count}).keys()]];
            const submitted = numbers.map((each) => untyped.submit('same', each, {{ queue }}));
            const results = (await Promise.all(submitted)).map((each) => each.result());
            const handlers = {{ same: (data) => data }};
            const worker = new Worker({{ queues: [queue], slots: 64, handlers }});
            worker.run();
            return Promise.all(results).finally(() => worker.stop());
        }}"""
    )

    assert results == list(range(count))
    for call in ("submit", "task", "complete"):
        assert sum(each.is_http for each in proxy.requests(call)) < count / 5


@pytest.mark.parametrize("name", ["node-websocket", *RUNTIMES[1:]])
def test_concurrent_calls_each_use_their_own_token(project, name, tmp_path):
    tokens = write_tokens(tmp_path / "tokens.toml")
    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        ((outcomes, requests),) = Runtime(project, name, [cluster.url]).evaluate(
            f"""{{
                const [real, tokens] = [fetch, {[tokens["submit"], tokens["read"]] * 10}];
                let requests = 0;
                globalThis.fetch = (...given) => (requests++, real(...given));
                const own = new Client({{ token: () => tokens.shift() }});
                const all = tokens.map(() => own.submit('add', 1).then(() => 201, (e) => e.status));
                return [await Promise.all(all), requests];
            }}"""
        )

    assert outcomes == [201, 403] * 10
    assert requests < 10

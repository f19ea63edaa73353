"""A worker in TypeScript keeps the results and defaults that it can, and logs the others."""

from uuid import uuid4

import pytest

from tests.typescript.faulty_proxy import Fault
from tests.typescript.project import RUNTIMES, Runtime

pytestmark = pytest.mark.long

# `stopped` resolves just after a stop without a grace period has aborted the signals.
PROGRAM = """{
    const [logged, queue, handlers] = [[], "%s", { %s }];
    let begin, end;
    const stopped = new Promise((resolve) => { end = resolve; });
    const pay = () => { begin(); return stopped; };
    handlers.witness = (_, { signal }) => { signal.onabort = end; return pay(); };
    const log = (line) => logged.push(line);
    const worker = new Worker({ handlers, queues: [queue], slots: 20, graceSeconds: 0, log });
    worker.run();
    const handles = {};
    for (const type in handlers) {
        const begun = new Promise((resolve) => { begin = resolve; });
        handles[type] = await untyped.submit(type, null, { queue });
        await begun;
    }
    await worker.stop();
    for (const [type, each] of Object.entries(handles)) {
        const lines = logged.filter((line) => line.includes(each.id));
        handles[type] = [(await each.task()).status, lines.join()];
    }
    setTimeout(() => process.exit(), 0);
    return handles;
}"""
UNAWARE = [
    "await pay()",
    "c.signal.throwIfAborted(); await pay()",
    "const { signal } = c; if (!signal.aborted) await pay()",
    (
        "const s = c.signal; s.throwIfAborted(); s.addEventListener('abort', pay); "
        "s.removeEventListener('abort', pay); await pay()"
    ),
]
AWARE = [
    "while (!c.signal.aborted) await pay()",
    "const { signal } = c; while (!signal.aborted) await pay()",
    "await pay(); try { c.signal.throwIfAborted(); } catch {}",
    "const s = c.signal; s.throwIfAborted(); s.addEventListener('abort', () => {}); await pay()",
    (
        "const s = c.signal; s.throwIfAborted(); const any = AbortSignal.any([s]); "
        "while (!any.aborted) await pay()"
    ),
    "const r = new Request('http://127.0.0.1', c); while (!r.signal.aborted) await pay()",
]


@pytest.fixture(scope="module")
def lease_seconds():
    """These tests wait for heartbeats."""
    return 3


def stop_during(runtime, *bodies):
    """For each body of a handler: its task's status, and what the log says about the task."""
    handlers = ", ".join(f"async t{at}(_, c) {{ {each} }}" for at, each in enumerate(bodies))
    (found,) = runtime.evaluate(PROGRAM % (uuid4(), handlers))
    return [found[f"t{at}"] for at in range(len(bodies))]


@pytest.mark.parametrize("name", RUNTIMES)
def test_only_a_handler_that_can_have_seen_the_abort_loses_its_result(project, urls, name):
    found = stop_during(Runtime(project, name, urls), *UNAWARE, *AWARE)

    expected = [("completed", False)] * len(UNAWARE) + [("pending", True)] * len(AWARE)
    assert [(status, "is dropped" in logged) for status, logged in found] == expected


def test_a_result_without_a_lease_is_logged(project, proxy):
    proxy.faults["complete"] = Fault(409, "lease_lost")

    ((_, logged),) = stop_during(Runtime(project, "node", [proxy.url]), "await pay()")

    assert "is dropped: the task's lease is lost" in logged


class Lasting(dict):
    """Faults that the proxy does not use up."""

    pop = dict.get


@pytest.mark.parametrize(
    "other",
    ["pay()", pytest.param("pay(); await new Promise(() => {})", id="stuck")],
)
def test_a_stop_names_the_results_that_the_cluster_has_not_got(project, proxy, other):
    proxy.faults = Lasting(complete=Fault(503))

    (status, logged), _ = stop_during(Runtime(project, "node", [proxy.url]), "pay()", other)

    assert status != "completed"
    assert "may run again" in logged


def test_a_stopped_worker_says_that_it_does_not_run(project, urls):
    program = """{
        const logged = [];
        const w = new Worker({ handlers: { idle() {} }, log: (line) => logged.push(line) });
        %s;
        return logged.map((line) => line.includes("create a new Worker"));
    }"""
    uses = [
        "await Promise.all([w.run(), w.stop()])",
        "w.stop(); await w.run()",
        "w.run(); await w.stop(); await w.run()",
    ]

    found = Runtime(project, "node", urls).evaluate(*(program % each for each in uses))

    assert found == [[], [True], [True]]


def test_a_handler_gets_the_defaults_of_parameters_or_one_warning(project, urls):
    program = """{
        const [logged, got] = [[], []];
        const handlers = { "node.pay": (data) => void got.push(data) };
        const worker = new Worker({ tasks, handlers, log: (line) => logged.push(line) });
        worker.run();
        for (const data of [{}, { dry: false }]) {
            await (await client.submit("node.pay", data)).result();
        }
        await worker.stop();
        return [got, logged.filter((line) => line.includes("default"))];
    }"""

    ((got, (warning,)),) = Runtime(project, "node", urls).evaluate(program)

    filled = {"cents": -6000, "fee": "0.10", "way": "card", "speed": "slow"}
    assert got == [filled | {"dry": True}, filled | {"dry": False}]
    assert "'key', 'pin', 'code'" in warning
    generated = (project.directory / "tasks.ts").read_text()
    assert not any(secret in generated for secret in ("sk_live", "731942", "864213"))
    assert "gets `undefined`. */\n      pin?" in generated


@pytest.mark.parametrize(
    ("settings", "expected"),
    [("", [["warn", False], ["error", True]]), ("log: note('own')", [["own", True]] * 2)],
)
def test_only_the_last_attempt_is_an_error_on_the_console(project, urls, settings, expected):
    program = """{
        const [logged, queue, { warn, error }] = [[], "%s", console];
        const note = (level) => (...parts) => logged.push([level, parts.at(-1) instanceof Error]);
        Object.assign(console, { warn: note("warn"), error: note("error") });
        const handlers = { pay() { throw new Error("declined"); } };
        const worker = new Worker({ handlers, queues: [queue], %s });
        worker.run();
        const handle = await untyped.submit("pay", null, { queue, max_attempts: 2 });
        await handle.result().catch(() => {});
        await worker.stop();
        Object.assign(console, { warn, error });
        return logged;
    }"""

    assert Runtime(project, "node", urls).evaluate(program % (uuid4(), settings)) == [expected]


def test_a_failure_shows_the_warnings_of_its_task(project, urls):
    program = """{
        const { TaskFailed } = await import("quorate");
        const task = { id: "a", type: "t", status: "failed", error: "no" };
        return [task, { ...task, warnings: ["odd"] }].map((each) => new TaskFailed(each).message);
    }"""

    ((plain, warned),) = Runtime(project, "node", urls).evaluate(program)

    assert (plain, warned) == ("task a of type 't' failed: no", f"{plain}\nWarning: odd")

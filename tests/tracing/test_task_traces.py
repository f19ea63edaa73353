"""The trace of a task, with client, node and worker in this process."""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Sequence

import aiohttp
import pytest
from multidict import CIMultiDict
from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import StatusCode

from quorate import (
    BlockingClient,
    Client,
    Context,
    InvalidRequest,
    Submission,
    Worker,
    WorkerSettings,
    batch_task,
    task,
)
from quorate.logs import JsonFormatter, LineFormatter
from quorate.testing.cluster import MemoryCluster
from quorate.tracing.active import attached, current_ids
from tests.tokens import write_tokens
from tests.tracing.process_handlers import where_in_process

pytestmark = pytest.mark.slow

TRACE = "0af7651916cd43dd8448eb211c80319c"
BODY = {"type": "where", "data": None}
PARENT = f"00-{TRACE}-b7ad6b7169203331"


@task("where")
def where(_context: Context) -> list[str]:
    """Return the ids of the current span, which must be the span of this run."""
    return list(current_ids() or ())


@task("where_async")
async def where_async(_context: Context) -> list[str]:
    """Like `where`, on the worker's event loop."""
    return list(current_ids() or ())


@task("second_try", max_attempts=2, backoff={"initial": 0.001})
def second_try(context: Context) -> None:
    """Fail in the first attempt."""
    if context.attempt == 1:
        raise ValueError("not yet")


def tree(spans: Sequence[ReadableSpan]) -> dict[str, list[str]]:
    """The names of each span's children, in the order of their start."""
    names = {span.context.span_id: span.name for span in spans if span.context}
    children: dict[str, list[str]] = {}
    for span in sorted(spans, key=lambda span: span.start_time or 0):
        parent = "" if span.parent is None else names.get(span.parent.span_id, "elsewhere")
        children.setdefault(parent, []).append(span.name)
    return {parent: sorted(names) for parent, names in children.items()}


def traces(spans: Sequence[ReadableSpan]) -> set[str]:
    return {trace.format_trace_id(span.context.trace_id) for span in spans if span.context}


@pytest.mark.parametrize("name", ["where", "where_async", "where_in_process"])
def test_a_task_has_one_trace(
    quorate_cluster: MemoryCluster,
    recorded: InMemorySpanExporter,
    monkeypatch: pytest.MonkeyPatch,
    name: str,
) -> None:
    monkeypatch.setenv("OTEL_TRACES_EXPORTER", "console")  # For the handler's process.
    quorate_cluster.serve(where, where_async, where_in_process)

    with BlockingClient(quorate_cluster.url) as client:
        ids = client.submit(name).result(timeout=30)

    spans = recorded.get_finished_spans()
    assert tree(spans) == {
        "": [f"submit {name}"],
        f"submit {name}": ["commit", f"run {name}", f"wait {name}"],
    }
    (run,) = (span for span in spans if span.name == f"run {name}")
    assert run.context is not None
    assert [int(each, 16) for each in ids] == [run.context.trace_id, run.context.span_id]


def test_each_item_of_a_batch_has_its_run_in_its_own_trace(quorate_cluster, recorded):
    both = batch_task("both", size=2, wait=600)(lambda items: items)
    quorate_cluster.serve(both)

    for handle in [both.submit(1), both.submit(2)]:
        handle.result(timeout=30)

    runs = [span for span in recorded.get_finished_spans() if span.name == "run both"]
    assert len(runs) == len(traces(runs)) == 2


def test_a_workflow_and_its_child_have_one_trace_without_errors(quorate_cluster, recorded):
    @task("flow")
    async def flow(context):
        await context.step("child", where)

    quorate_cluster.serve(flow, where, slots=1)

    flow.submit().result(timeout=30)

    spans = recorded.get_finished_spans()
    assert tree(spans)["submit flow"].count("run flow") == 2
    assert "run where" in tree(spans)["run flow"]
    assert {span.status.status_code for span in spans} == {StatusCode.UNSET}


async def test_a_trace_is_whole_with_the_least_rights(tmp_path, recorded):
    tokens = write_tokens(tmp_path / "tokens.toml")

    with MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster:
        worker = Worker([where], WorkerSettings(urls=cluster.url, token=tokens["work"]))
        async with (
            Client(cluster.url, token=tokens["submit"]) as client,
            asyncio.TaskGroup() as group,
        ):
            group.create_task(worker.run())
            await (await client.submit("where")).result(timeout=30)
            worker.stop()

    assert tree(recorded.get_finished_spans()) == {
        "": ["submit where"],
        "submit where": ["commit", "run where", "wait where"],
    }


async def test_a_submission_belongs_to_the_current_span(
    quorate_cluster: MemoryCluster, recorded: InMemorySpanExporter, provider: TracerProvider
) -> None:
    async with Client(quorate_cluster.url) as client:
        with provider.get_tracer("shop").start_as_current_span("checkout"):
            await client.submit(where)

    assert tree(recorded.get_finished_spans()) == {
        "": ["checkout"],
        "checkout": ["submit where"],
        "submit where": ["commit"],
    }


def test_each_attempt_has_a_span(
    quorate_cluster: MemoryCluster, recorded: InMemorySpanExporter
) -> None:
    quorate_cluster.serve(second_try)

    with BlockingClient(quorate_cluster.url) as client:
        client.submit(second_try).result(timeout=30)

    spans = recorded.get_finished_spans()
    failed, completed = (span for span in spans if span.name == "run second_try")
    assert len(traces(spans)) == 1
    assert (failed.status.status_code, completed.status.status_code) == (
        StatusCode.ERROR,
        StatusCode.UNSET,
    )
    assert failed.status.description == "ValueError: not yet"
    assert [event.name for event in failed.events] == ["exception"]
    assert failed.attributes is not None
    assert failed.attributes["error.type"] == "ValueError"


def test_the_tasks_of_a_batch_share_a_trace(
    quorate_cluster: MemoryCluster, recorded: InMemorySpanExporter
) -> None:
    quorate_cluster.serve(where)

    with BlockingClient(quorate_cluster.url) as client:
        for handle in client.submit_many([where.submission(), Submission("where")]):
            handle.result(timeout=30)

    assert tree(recorded.get_finished_spans()) == {
        "": ["submit where"],
        "submit where": ["commit", *2 * ["run where"], *2 * ["wait where"]],
    }


async def test_other_languages_only_send_their_trace_context(
    quorate_cluster: MemoryCluster, recorded: InMemorySpanExporter
) -> None:
    quorate_cluster.serve(where)
    headers = {"traceparent": f"{PARENT}-01", "tracestate": "vendor=1"}

    async with Client(quorate_cluster.url) as client, aiohttp.ClientSession() as http:
        url = f"{quorate_cluster.url}/tasks"
        async with http.post(url, json=BODY, headers=headers) as answer:
            task_id = (await answer.json())["id"]
        await client.handle(task_id).result(timeout=30)

    spans = recorded.get_finished_spans()
    assert traces(spans) == {TRACE}
    assert tree(spans) == {"elsewhere": ["commit", "run where", "wait where"]}
    assert {span.context.trace_state.get("vendor") for span in spans if span.context} == {"1"}


async def test_headers_that_are_lists_may_be_repeated(quorate_cluster, recorded):
    quorate_cluster.serve(where)
    headers = CIMultiDict(traceparent=f"{PARENT}-01", tracestate="a=1", prefer="wait=30")
    headers.extend(tracestate="b=2,\tc=3", prefer="return=minimal")

    async with Client(quorate_cluster.url) as client, aiohttp.ClientSession() as http:
        async with http.post(f"{quorate_cluster.url}/tasks", json=BODY, headers=headers) as answer:
            task_id = (await answer.json())["task_id"]
        await client.handle(task_id).result(timeout=30)

    states = {span.context.trace_state.to_header() for span in recorded.get_finished_spans()}
    assert states == {"a=1,b=2,c=3"}
    assert answer.headers["Preference-Applied"] == "return=minimal"


async def test_a_submission_without_a_trace_begins_one(
    quorate_cluster: MemoryCluster, recorded: InMemorySpanExporter
) -> None:
    quorate_cluster.serve(where)

    async with Client(quorate_cluster.url) as client, aiohttp.ClientSession() as http:
        async with http.post(f"{quorate_cluster.url}/tasks", json=BODY) as answer:
            task_id = (await answer.json())["id"]
        await client.handle(task_id).result(timeout=30)

    assert tree(recorded.get_finished_spans()) == {
        "": ["commit"],
        "commit": ["run where", "wait where"],
    }


async def test_what_the_caller_does_not_sample_is_not_recorded(
    quorate_cluster: MemoryCluster, recorded: InMemorySpanExporter
) -> None:
    quorate_cluster.serve(where)

    async with Client(quorate_cluster.url, traceparent=lambda: f"{PARENT}-00") as client:
        (trace_id, _span_id) = await (await client.submit(where)).result(timeout=30)

    assert trace_id == TRACE
    assert not recorded.get_finished_spans()


async def test_a_refused_submission_is_an_error(
    quorate_cluster: MemoryCluster, recorded: InMemorySpanExporter
) -> None:
    async with Client(quorate_cluster.url) as client:
        with pytest.raises(InvalidRequest):
            await client.submit("where", priority=99)

    commit, submit = recorded.get_finished_spans()
    for span in (commit, submit):
        assert span.status.status_code is StatusCode.ERROR
        assert span.attributes is not None
        assert span.attributes["error.type"] == "invalid"


@pytest.mark.usefixtures("recorded")
def test_log_lines_have_the_ids_of_the_trace() -> None:
    line = logging.makeLogRecord({"msg": "charged", "name": "shop"})

    with attached({"traceparent": f"{PARENT}-01"}):
        text = LineFormatter("worker1").format(line)
        fields = json.loads(JsonFormatter("worker1").format(line))

    assert text.endswith(f"charged trace_id={TRACE} span_id=b7ad6b7169203331")
    assert (fields["trace_id"], fields["span_id"]) == (TRACE, "b7ad6b7169203331")
    assert LineFormatter("worker1").format(line).endswith("charged")


@pytest.mark.usefixtures("recorded")
@pytest.mark.parametrize("parent", [5, "", "00-1-2-3", None])
def test_a_malformed_trace_context_is_ignored(parent: object) -> None:
    with attached({"traceparent": parent, "tracestate": 5}):
        assert current_ids() is None

"""OpenTelemetry's baggage reaches handlers, their children and their notifications."""

import aiohttp
import pytest
from opentelemetry import baggage

from quorate import Client, Context, task
from quorate.protocol.wire import trace_context
from quorate.tracing.active import attached
from quorate.tracing.spans import Spans
from tests.tracing.process_handlers import baggage_in_process

pytestmark = pytest.mark.usefixtures("recorded")

PARENT = f"00-{'a' * 32}-{'b' * 16}"
HEADERS = {"traceparent": f"{PARENT}-01", "baggage": "plan=gold,city=K%C3%B6ln"}
VALUES = {"plan": "gold", "city": "Köln"}


@task("read", context=False)
def read(_ended: object = None):
    return dict(baggage.get_all())


@task("parent", notify=read)
async def parent(context: Context):
    return await context.step("child", baggage_in_process)


@pytest.mark.slow
@pytest.mark.parametrize("flags", ["01", "00"], ids=["sampled", "dropped"])
def test_baggage_reaches_all_that_a_task_causes(quorate_cluster, monkeypatch, flags):
    monkeypatch.setenv("OTEL_TRACES_EXPORTER", "console")  # For the handler's process.
    quorate_cluster.serve(read, parent, baggage_in_process, slots=1)

    with attached(HEADERS | {"traceparent": f"{PARENT}-{flags}"}):
        handle = parent.submit()
    quorate_cluster.run_until_idle()

    (notification,) = quorate_cluster.submitted(read)
    assert handle.result() == notification.result == VALUES
    assert read.submit().result(30) == baggage_in_process.submit().result(30) == {}


async def test_other_languages_send_the_header(quorate_cluster):
    quorate_cluster.serve(read)
    url, body = f"{quorate_cluster.url}/tasks", {"type": "read", "data": None}

    async with Client() as client, aiohttp.ClientSession(headers=HEADERS) as http:
        for _ in range(3):  # Later requests of a connection take a shortcut.
            async with http.post(url, json=body) as answer:
                handle = client.handle((await answer.json())["id"])

            assert await handle.result(timeout=30) == VALUES
            assert (await handle.task())["traceparent"] == HEADERS["traceparent"]


def test_a_program_can_turn_it_off(provider, monkeypatch):
    monkeypatch.setenv("OTEL_PROPAGATORS", "tracecontext")

    with attached(HEADERS):
        assert Spans(provider).carried().keys() == {"traceparent"}


def test_only_valid_entries_that_fit_are_stored():
    given = {"tracestate": "v=1", "baggage": f"a=1, long={'x' * 1_024},no,d=\n,b=2;c"}

    stored = trace_context.read(HEADERS | given)

    assert trace_context.parts(stored) == (HEADERS["traceparent"], "v=1")
    assert trace_context.baggage_of(stored) == "a=1,b=2;c"

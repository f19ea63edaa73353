"""The example's agent with OpenAI's real client, against a local server that has its protocol."""

import asyncio
import itertools
import json
import time
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from openai import AsyncOpenAI
from pydantic_ai import Agent
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.providers.openai import OpenAIProvider

from examples.support.agent import chat, message
from quorate import Client, Context, Retry, task
from quorate.pydantic_ai import Approval, QuorateDurability
from tests.manual.pages import block
from tests.manual.printed import printed as printed  # noqa: PLC0414 - A fixture.

pytestmark = pytest.mark.long

NAMES = {"task": task, "Context": Context}  # The recipe assumes them.
REFUSALS = 3  # The client itself tries three times, and then the step fails an attempt.


class Service:
    """Answers 429 at first. Then it calls `refund`, and then it says what that has returned."""

    def __init__(self):
        self.times, self.refusal_headers = [], {"Retry-After": "2"}

    async def complete(self, request):
        body = await request.json()
        self.times.append(time.monotonic())
        if len(self.times) <= REFUSALS:
            error = {"message": "Slow down", "type": "requests", "code": "rate_limit_exceeded"}
            return web.json_response({"error": error}, status=429, headers=self.refusal_headers)
        if not body["stream"]:
            said = {"role": "assistant", "content": "Dear reader"}
            choices = [{"index": 0, "message": said, "finish_reason": "stop"}]
            head = {"id": "1", "object": "chat.completion", "created": 1, "model": "local-1"}
            return web.json_response(head | {"choices": choices})
        response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        await response.prepare(request)
        head = {"id": "1", "object": "chat.completion.chunk", "created": 1, "model": "local-1"}
        for fields in self._chunks(body["messages"][-1]):
            await response.write(f"data: {json.dumps(head | fields)}\n\n".encode())
        await response.write(b"data: [DONE]\n\n")
        return response

    def _chunks(self, last):
        if "letter" in last["content"]:
            deltas = [{"content": "Dear "}, {"content": "reader"}]
        elif last["role"] == "tool":
            deltas = [{"content": each} for each in ("You ", "get ", last["content"][:7], ".")]
        else:
            call = {"index": 0, "id": "call_1", "type": "function"}
            deltas = [
                {"tool_calls": [call | {"function": {"name": "refund", "arguments": '{"ord'}}]},
                {"tool_calls": [{"index": 0, "function": {"arguments": 'er": 7}'}}]},
            ]
        for delta in deltas:
            yield {"choices": [{"index": 0, "delta": delta}]}
        reason = "stop" if "content" in deltas[0] else "tool_calls"
        yield {"choices": [{"index": 0, "delta": {}, "finish_reason": reason}]}
        usage = {"prompt_tokens": 40, "completion_tokens": len(deltas), "total_tokens": 44}
        yield {"choices": [], "usage": usage}


@pytest.fixture
async def service(monkeypatch):
    service, app = Service(), web.Application()
    app.router.add_post("/v1/chat/completions", service.complete)
    async with TestServer(app, host="127.0.0.1") as server:
        monkeypatch.setenv("OPENAI_BASE_URL", str(server.make_url("/v1")))
        monkeypatch.setenv("OPENAI_API_KEY", "none")
        yield service


async def test_the_example_streams_after_a_429(service, start_cluster, monkeypatch):
    monkeypatch.chdir(Path(__file__).parents[2])
    monkeypatch.setenv("SUPPORT_MODEL", "openai-chat:local")
    monkeypatch.delenv("SSL_CERT_FILE")  # `start_cluster` names an empty one, which httpx refuses.
    read = []
    cluster = await start_cluster(nodes=1, workers=1, modules=("examples.support.agent",))

    async with Client(cluster.urls) as client:
        handle = await client.submit(chat.using(backoff={"initial": 0.01}), "ann")
        await handle.signal(message, "Please refund order 7")
        async for value in handle.output():
            read.append(value)
            if isinstance(value, Approval):
                await handle.signal(value.signal, True)
            if value == "." or str(value).startswith("Sorry"):
                break
        async for seen in handle.watch():
            if seen["status"] == "blocked":
                break
        steps = {each["name"]: each for each in await handle.steps()}

    assert (read[1].arguments, read[2:]) == ({"order": 7}, ["You ", "get ", "receipt", "."])
    assert len(service.times) == REFUSALS + 2
    assert all(b - a > 1.9 for a, b in itertools.pairwise(service.times[: REFUSALS + 1]))
    assert steps["support 1/model 1#1"]["failed_attempts"] == 1
    last = steps["support 1/model 2#1"]["result"]
    assert (last["model"], last["input_tokens"], last["output_tokens"]) == ("local-1", 40, 4)


async def test_the_recipe_for_any_client_streams_after_a_429(service, quorate_cluster):
    page = {"__name__": __name__, **NAMES}
    source = block("docs/reference/pydantic-ai.md", "import openai")
    exec(source, page)  # noqa: S102 - Our own manual.
    await asyncio.to_thread(quorate_cluster.serve, page["draft"], replay=True)

    handle = await page["draft"].asubmit("bicycles")
    await handle.signal("approved", True)

    assert [each async for each in handle.output()] == ["Dear ", "reader"]
    assert await handle.result() == "Dear reader"
    assert len(service.times) == REFUSALS + 1
    assert all(b - a > 1.9 for a, b in itertools.pairwise(service.times))


@pytest.mark.quorate_crashes
async def test_the_recipe_streams_its_text_once_wherever_it_dies(service, quorate_cluster, printed):
    service.times += [0] * REFUSALS
    page, words = printed("docs/reference/pydantic-ai.md", "import openai", **NAMES), []
    await asyncio.to_thread(quorate_cluster.serve, page.draft)

    handle = await page.draft.asubmit("bicycles")
    await handle.signal("approved", True)
    async for text in handle.output(on_restart=words.clear):
        words.append(text)  # noqa: PERF401 - A restart clears the list.

    assert "".join(words) == await handle.result() == "Dear reader"
    assert len(service.times) - REFUSALS in (1, 2)


@pytest.mark.parametrize("headers", [{}, {"Retry-After": "Fri, 31 Dec 1999 23:59:59 GMT"}])
async def test_the_recipe_waits_after_a_429_without_seconds(service, headers):
    page = {"__name__": __name__, **NAMES}
    exec(block("docs/reference/pydantic-ai.md", "import openai"), page)  # noqa: S102 - Our own.
    service.refusal_headers = headers

    with pytest.raises(Retry) as raised:
        await page["complete"](Context(), [])

    assert raised.value.after == 10


async def test_plain_handlers_share_a_client_without_losing_an_answer(service, quorate_cluster):
    service.times += [0] * REFUSALS
    provider = OpenAIProvider(openai_client=AsyncOpenAI(max_retries=0))
    model = OpenAIChatModel("local", provider=provider)
    agent = Agent(model, name="writer", capabilities=[QuorateDurability(stream=False)])

    @task("letter", max_attempts=1, timeout=20)
    def letter() -> str:
        return agent.run_sync("a letter").output

    await asyncio.to_thread(quorate_cluster.serve, letter)
    for _ in range(3):
        handles = [await letter.asubmit() for _ in range(4)]
        assert [await each.result() for each in handles] == ["Dear reader"] * 4

    assert len(service.times) == REFUSALS + 12

"""A long chat fits into its checkpoint."""

import os
from datetime import timedelta

import pytest
from pydantic_ai import BinaryImage, ModelMessagesTypeAdapter, ModelRequest, ModelResponse
from pydantic_ai import messages as parts

from quorate import BlockingClient, Context, task
from quorate import pydantic_ai as adapter
from tests.manual.pages import block
from tests.pydantic_ai.scripted import Script

pytestmark = pytest.mark.slow


def exchange(prompt, result="fine"):
    return [
        ModelRequest([parts.UserPromptPart(prompt)]),
        ModelResponse([parts.ToolCallPart("look", {}, "1")]),
        ModelRequest([parts.ToolReturnPart("look", result, "1")]),
        ModelResponse([parts.TextPart("seen")]),
    ]


def image(size):
    return BinaryImage(os.urandom(size), media_type="image/png")


def test_the_oldest_files_go_first():
    history = exchange(["a", image(200_000)], {"b": image(200_000)}) + exchange([image(200_000)])

    kept = adapter.shortened(history)

    assert kept[4:] == history[4:]
    assert ModelMessagesTypeAdapter.dump_json(kept[:4]).count(b"A file is no longer") == 2
    assert isinstance(history[0].parts[0].content[1], BinaryImage)


def test_then_whole_exchanges_go_but_no_system_prompt():
    history = [each for number in range(9) for each in exchange(str(number), "x" * 10_000)]
    history[0].parts.insert(0, parts.SystemPromptPart("Be kind."))

    kept = adapter.shortened(history, bytes_max=30_000)

    assert [each.content for each in kept[0].parts] == ["Be kind.", "7"]
    assert kept[1:] == history[-7:]
    assert adapter.shortened(history, bytes_max=1) == []
    with pytest.raises(ValueError, match="bytes_max must be a positive integer, not '1 MB'"):
        adapter.shortened(history, bytes_max="1 MB")


def test_the_error_of_a_large_checkpoint_names_it(quorate_cluster):
    @task("large", max_attempts=1)
    async def large(context: Context) -> None:
        context.restart("x" * 1_200_000)

    quorate_cluster.serve(large)
    handle = large.submit()
    quorate_cluster.run_until_idle(raise_failures=False)

    assert "the checkpoint cannot be saved: the value has 1,200,005" in handle.task()["error"]


@pytest.mark.integration
@pytest.mark.timeout(600)
def test_the_chat_of_the_guide_survives_images_and_a_wrong_message(quorate_cluster):
    def photograph() -> BinaryImage:
        return image(900_000)

    def turn(messages):
        return [("photograph", {})] if messages[-1].parts[0].content == "photo" else "ok."

    script = Script(*[turn] * 203)
    page = {"__name__": __name__, "task": task, "Context": Context, "timedelta": timedelta}
    page |= {"agent": script.agent(photograph), "Output": adapter.Output}
    source = block("docs/integrations/pydantic-ai.md", "def on_message")
    exec(source, page)  # noqa: S102 - Our own manual.
    quorate_cluster.serve(page["chat"])

    with BlockingClient() as client:
        ids = set()
        for number in range(200):
            ids.add(page["on_message"]("ann", "photo" if number in (5, 6, 110) else str(number)))
            if number == 50:
                client.signal(*ids, "message", {"text": 1})
            if number % 10 == 0:
                quorate_cluster.run_until_idle(timeout=120)
        quorate_cluster.run_until_idle(timeout=120)
        quorate_cluster.advance(timedelta(hours=2))

        assert "".join(client.handle(*ids).output()) == "ok." * 200
    assert len(script.requests) == 203
    assert script.requests[-1][0].parts[0].content == "0"

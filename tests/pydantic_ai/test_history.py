"""A long chat fits into its checkpoint."""

import os
from datetime import timedelta

import pytest
from pydantic_ai import BinaryImage, ModelMessagesTypeAdapter, ModelRequest, ModelResponse
from pydantic_ai import messages as parts
from pydantic_ai.exceptions import (
    ContentFilterError,
    ModelContextWindowExceededError,
    ModelHTTPError,
)

from quorate import BlockingClient, Context, task
from quorate import pydantic_ai as adapter
from tests.manual.pages import block
from tests.pydantic_ai.scripted import Script

pytestmark = pytest.mark.long


def exchange(prompt, result="fine"):
    return [
        ModelRequest([parts.UserPromptPart(prompt)]),
        ModelResponse([parts.ToolCallPart("look", {}, "1")]),
        ModelRequest([parts.ToolReturnPart("look", result, "1")]),
        ModelResponse([parts.TextPart("seen")]),
    ]


def image(size):
    return BinaryImage(os.urandom(size), media_type="image/png")


def chat_of_guide(agent):
    page = {"__name__": __name__, "task": task, "Context": Context, "timedelta": timedelta}
    page |= {"agent": agent, "Output": adapter.Output}
    source = block("docs/integrations/pydantic-ai.md", "def on_message")
    exec(source, page)  # noqa: S102 - Our own manual.
    return page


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


@pytest.mark.long
@pytest.mark.timeout(600)
def test_the_chat_of_the_guide_survives_images_and_a_wrong_message(quorate_cluster):
    def photograph() -> BinaryImage:
        return image(900_000)

    def turn(messages):
        return [("photograph", {})] if messages[-1].parts[0].content == "photo" else "ok."

    script = Script(*[turn] * 203)
    page = chat_of_guide(script.agent(photograph))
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
    assert int(script.requests[-1][0].parts[0].content) < 160  # It has outlasted two restarts.


@pytest.fixture
def converse(quorate_cluster):
    """Return the guide's answers. The model repeats the first letter of each prompt."""

    def converse(*texts, window):
        def turn(messages):
            prompts = [each.parts[0].content for each in messages if each.kind == "request"]
            if sum(map(len, prompts)) > window:
                raise ModelContextWindowExceededError("script", "too long")
            if prompts[-1] == "rude":
                raise ContentFilterError("filtered")
            if prompts[-1] == "odd":
                raise ModelHTTPError(400, "script")
            return "".join(each[0] for each in prompts)

        page = chat_of_guide(Script(*[turn] * len(texts)).agent())
        quorate_cluster.serve(page["chat"])
        ids = set()
        for text in texts:
            ids.add(page["on_message"]("ann", text))
            quorate_cluster.run_until_idle(timeout=120)
        quorate_cluster.advance(timedelta(hours=2))
        with BlockingClient() as client:
            handle = client.handle(*ids)
            assert handle.task()["warnings"] == []
            return [each.partition(",")[0] for each in handle.output()]

    return converse


def test_the_chat_of_the_guide_trims_before_each_run(converse, caplog):
    caplog.set_level("INFO", "quorate")

    answers = converse(*(each * 40_000 for each in "abcde"), window=128_000)

    assert answers == ["a", "ab", "abc", "bcd", "cde"]
    assert caplog.text.count("the conversation has") == 2  # A replay does not log it again.


def test_the_chat_of_the_guide_recovers_if_the_window_is_smaller(converse):
    answers = converse(*(each * 10_000 for each in "abcde"), window=35_000)

    assert answers == ["a", "ab", "abc", "Sorry", "ce"]


def test_the_chat_of_the_guide_keeps_its_history_after_a_refusal(converse):
    answers = converse("a", "rude", "odd", "x" * 50_000, "b", window=35_000)

    assert answers == ["a", "Sorry", "Sorry", "Sorry", "ab"]


@pytest.mark.long
def test_the_chat_of_the_guide_restarts_after_a_refusal(converse):
    assert converse("a", *["odd"] * 19, "b", window=100) == ["a", *["Sorry"] * 19, "ab"]

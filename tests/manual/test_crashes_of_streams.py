"""The examples of output and of agents pass crash tests as they are printed, while one reads."""

from datetime import timedelta

import pytest

from quorate import BlockingClient, Context, task
from quorate.conversion.encryption.keys import new_key
from tests.manual import printed_workflows
from tests.manual.pages import block

pytestmark = pytest.mark.long
printed, services = printed_workflows.printed, printed_workflows.services
crashes = pytest.mark.quorate_crashes

AGENTS = "docs/integrations/pydantic-ai.md"
OUTPUT = "docs/guide/output.md"


def execute(source, page):
    exec(source, vars(page))  # noqa: S102 - Our own manual.


@pytest.fixture
def agents(printed, services):
    """Imports the first agent, and the blocks with these parts. The model calls each tool once."""
    from pydantic_ai.models.test import TestModel  # noqa: PLC0415 - It takes a second to load.

    services.model = TestModel(seed=7)  # The seed is also the number that it passes to tools.
    return lambda *parts, **given: printed(
        *(block(AGENTS, each) for each in ("def look_up", *parts)), **given
    )


@crashes
def test_a_reader_ends_with_each_word_once(quorate_cluster, printed):
    page = printed(block(OUTPUT, "def spell").partition("handle =")[0], task=task, Context=Context)
    quorate_cluster.serve(page)
    page.handle = page.spell.submit("word by word")

    execute(block(OUTPUT, "handle.output(on_restart=words.clear)"), page)

    assert page.words == ["word", "by", "word"]


@crashes
def test_the_output_of_a_child_arrives_once(quorate_cluster, printed):
    handlers, _, reading = block(OUTPUT, "def ask_model").partition("\n\nwords")
    page = printed(handlers, task=task, Context=Context)
    quorate_cluster.serve(page)

    execute(f"words{reading}", page)

    assert "".join(page.words) == "Answer: It depends."


def test_a_long_chat_is_read_from_where_it_is_kept(quorate_cluster, printed):
    page = printed(block(OUTPUT, "def spell").partition("handle =")[0], task=task, Context=Context)
    quorate_cluster.serve(page)
    page.handle = page.spell.submit(f"{'a' * 600_000} {'b' * 600_000} end")
    quorate_cluster.run_until_idle()

    execute(block(OUTPUT, "on_gap"), page)

    assert [each[0] for each in page.words] == ["…", "b", "e"]


@crashes
def test_the_first_agent_streams_its_response_once(quorate_cluster, agents):
    page = agents()
    quorate_cluster.serve(page)

    execute(block(AGENTS, "words.clear"), page)

    assert "".join(page.words) == '{"look_up":"a bicycle bell"}'


@crashes
def test_an_approved_refund_is_paid_once(quorate_cluster, agents, services):
    page = agents("def refund")
    quorate_cluster.serve(page)

    execute(block(AGENTS, "isinstance(value, Approval)"), page)

    assert page.handle.result() == '{"refund":"paid"}'
    assert services.bank.payouts == [7]


@crashes
def test_the_chat_responds_once_to_each_message(quorate_cluster, agents):
    page = agents("def on_message", timedelta=timedelta)
    (chat_id,) = {page.on_message("ann", text) for text in "ab"}

    quorate_cluster.serve(page.chat)
    quorate_cluster.advance(timedelta(hours=2))

    assert "".join(BlockingClient().handle(chat_id).output()).count("bell") == 2


@crashes
def test_a_tool_on_another_worker_is_one_task(quorate_cluster, agents):
    page = agents("def draw")
    page.agent = page.artist
    quorate_cluster.serve(page)

    assert "example.com" in page.answer.submit("Draw").result(timeout=30)
    assert len(quorate_cluster.submitted(page.draw)) == 1


@crashes
@pytest.mark.parametrize("name", ["research", "consult"])
def test_the_other_agents_stream_their_responses_once(quorate_cluster, agents, monkeypatch, name):
    monkeypatch.setenv("QUORATE_ENCRYPTION_KEYS", new_key())
    page, words = agents(f"def {name}"), []
    quorate_cluster.serve(page)

    handle = getattr(page, name).submit("Why?")
    for text in handle.output(on_restart=words.clear):
        words.append(text)  # noqa: PERF402 - A restart clears the list.

    assert "".join(words) == handle.result() != ""

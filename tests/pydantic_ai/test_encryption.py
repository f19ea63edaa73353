"""With `encrypt=True`, a node stores no part of the conversation in clear."""

from contextlib import suppress
from pathlib import Path

import pytest

from quorate import BlockingClient, Client, Encrypted, TaskFailed, decrypt, task
from quorate.conversion.encryption.keys import new_key
from quorate.pydantic_ai import Approval, task_tool
from tests.marked_cluster import marker, places_in
from tests.pydantic_ai import secret_agents
from tests.pydantic_ai.scripted import Script, echo

pytestmark = pytest.mark.slow

PLACES = {
    "argument", "approval", "child_argument", "tool_result", "token", "retried", "model_error",
    "tool_error", "error_attribute", "error_note", "error_cause", "misfit", "child_result",
}  # fmt: skip


async def converse(client, workflow):
    """Run each case. Returns the statuses, and what a reader has got."""
    statuses, read = [], []
    for case in secret_agents.scripts():
        handle = await client.submit(workflow, case)
        with suppress(TaskFailed):
            async for value in handle.output():
                read.append(value)
                if isinstance(value, Approval):
                    await handle.signal(value.signal, True)
        statuses.append((await handle.task())["status"])
    return statuses, read


def places_on_disk(folder):
    files = (each for each in folder.rglob("*") if each.is_file())
    return places_in("".join(each.read_bytes().decode("latin-1") for each in files))


@pytest.mark.long
async def test_the_data_directory_has_no_marker(start_cluster, tmp_path, monkeypatch):
    monkeypatch.chdir(Path(__file__).parents[2])
    monkeypatch.setenv("QUORATE_ENCRYPTION_KEYS", new_key())
    modules = (secret_agents.__name__,)
    cluster = await start_cluster(nodes=1, workers=1, modules=modules, keep_logs=True)

    async with Client(cluster.urls) as client:
        statuses, read = await converse(client, secret_agents.encrypted)
        encrypted = places_on_disk(tmp_path)
        await converse(client, secret_agents.in_clear)

    assert statuses == ["completed", "failed", "failed", "failed"]
    assert places_in(repr(read)) == {"approval", "token"}
    assert encrypted == set()
    assert places_on_disk(tmp_path) == PLACES  # The search finds what is stored in clear.


def test_a_step_shows_only_its_model_and_tokens(start):
    handle = start(Script(echo).agent(encrypt=True), marker("prompt"))
    handle.result(timeout=30)

    step, _end = handle.steps()

    assert step["result"].keys() == {"model", "input_tokens", "output_tokens", "value", "facts"}
    assert (places_in(repr(step)), places_in(repr(decrypt(step)))) == (set(), {"prompt"})
    assert list(handle.output()) == [marker("prompt")]


def test_output_without_a_declared_type_is_encrypted_too(quorate_cluster):
    agent = Script("secret").agent(encrypt=True)

    @task("undeclared")
    async def undeclared() -> None:
        await agent.run("hello")

    quorate_cluster.serve(undeclared)
    handle = undeclared.submit()

    with BlockingClient(quorate_cluster.url) as client:
        (value,) = client.handle(handle.id).output()

    assert [value] != [decrypt(value)] == list(handle.output()) == ["secret"]
    assert not handle.task()["warnings"]


def test_a_task_that_would_store_its_arguments_in_clear_is_refused(start, quorate_cluster):
    @task("send")
    def send(address: Encrypted[str], text: str) -> None: ...

    script = Script([("send", {"address": "a", "text": "b"})])
    handle = start(script.agent(task_tool(send), encrypt=True))
    quorate_cluster.run_until_idle(raise_failures=False)

    assert "annotate text with Encrypted" in handle.task()["error"]
    assert quorate_cluster.submitted(send) == []


def test_a_task_with_secrets_encrypts_the_conversation_by_itself(quorate_cluster):
    agent = Script([("look_up", {"name": marker("argument")})], echo).agent(secret_agents.look_up)

    @task("careless")
    async def careless(prompt: Encrypted[str]):
        return (await agent.run(prompt)).output

    quorate_cluster.serve(careless, replay=True)
    handle = careless.submit(marker("prompt"))

    assert handle.result(timeout=30) == marker("tool_result")
    assert places_in(repr([handle.task(), handle.steps()])) == set()
    assert handle.steps()[0]["result"]["input_tokens"] > 0
    assert not handle.task()["warnings"]

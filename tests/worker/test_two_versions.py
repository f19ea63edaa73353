"""A rolling deployment: programs and workers use two versions of one module.

A worker that does not know a task type or an argument must not fail the task. A worker with the
right version runs it.
"""

from __future__ import annotations

import importlib.util
import re
import sys
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from types import ModuleType
from typing import Any

import aiohttp
import pytest

from quorate import Client
from quorate.client.errors import TaskFailed
from quorate.testing.cluster import MemoryCluster
from quorate.worker.runs import failed_starts
from tests.waiting import wait_until
from tests.worker.working import working

pytestmark = pytest.mark.slow

MISSING_NAME = "greet: missing a required (keyword-only )?argument: 'name'"  # As Python words it.
OLD = """
from quorate import Context, task

@task("greet", max_attempts=1)
async def greet(context: Context, name: str) -> str:
    return f"Hello {name}"
"""
NEW = """
from quorate import Context, task

@task("greet", max_attempts=1)
async def greet(context: Context, name: str, greeting: str = "Hello") -> str:
    return f"{greeting} {name}"
"""
RENAMED = """
from quorate import Context, task

@task("greet", max_attempts=1)
async def greet(context: Context, person: str, greeting: str = "Hello") -> str:
    return f"{greeting} {person}"
"""

Load = Callable[[str], Any]


@pytest.fixture
def url(quorate_cluster: MemoryCluster) -> str:
    return quorate_cluster.url


@pytest.fixture
async def client(url: str) -> AsyncIterator[Client]:
    async with Client(url) as client:
        yield client


@pytest.fixture
def load(tmp_path: Path) -> Load:
    """Makes a module from source text; all these modules have the same name."""

    def load(source: str) -> ModuleType:
        path = tmp_path / "greetings.py"
        path.write_text(source)
        spec = importlib.util.spec_from_file_location("greetings", path)
        assert spec is not None
        assert spec.loader is not None
        module = importlib.util.module_from_spec(spec)
        exec(compile(source, path, "exec"), module.__dict__)  # noqa: S102 - the text above.
        return module

    return load


async def until_retried(client: Client, task_id: str) -> dict[str, Any]:
    """The task after the first worker could not start it."""
    async for event in client.events():
        if event["task_id"] == task_id and event["kind"] in ("retrying", "failed", "completed"):
            break
    # The backoff is short, so the task may already be pending again.
    return await client.task(task_id) | {"status": event["kind"]}


async def test_a_call_without_the_new_argument_means_the_same_to_an_old_worker(
    url: str, client: Client, load: Load
) -> None:
    async with working(url, load(OLD).greet):
        handle = await client.submit(load(NEW).greet, "World")

        assert await handle.result(timeout=10) == "Hello World"


async def test_an_old_call_means_the_same_to_a_new_worker(
    url: str, client: Client, load: Load
) -> None:
    async with working(url, load(NEW).greet):
        handle = await client.submit(load(OLD).greet, "World")

        assert await handle.result(timeout=10) == "Hello World"


async def test_a_call_with_a_new_argument_waits_for_a_worker_that_knows_it(
    url: str, client: Client, load: Load
) -> None:
    async with working(url, load(OLD).greet, name="old"):
        handle = await client.submit(load(NEW).greet, "World", greeting="Good morning")
        task = await until_retried(client, handle.id)
        async with working(url, load(NEW).greet, name="new"):
            result = await handle.result(timeout=20)

    assert (task["status"], task["attempts"]) == ("retrying", 0)
    assert task["error"] == "greet: got an unexpected keyword argument 'greeting'"
    assert result == "Good morning World"


async def test_a_call_that_the_new_version_has_no_parameter_for_runs_on_an_old_worker(
    url: str, client: Client, load: Load
) -> None:
    async with working(url, load(RENAMED).greet, name="new"):
        handle = await client.submit(load(NEW).greet, "World", greeting="Good morning")
        task = await until_retried(client, handle.id)
        async with working(url, load(NEW).greet, name="old"):
            result = await handle.result(timeout=20)

    assert (task["status"], result) == ("retrying", "Good morning World")


async def test_a_renamed_parameter_is_not_given_all_arguments_as_one(
    url: str, client: Client, load: Load
) -> None:
    async with working(url, load(OLD).greet):
        handle = await client.submit(load(RENAMED).greet, "World")
        task = await until_retried(client, handle.id)

    assert task["status"] == "retrying"
    assert "greet: missing a required" in task["error"]


async def test_a_wrong_call_by_hand_says_at_once_what_does_not_fit(
    url: str, client: Client, load: Load
) -> None:
    async with working(url, load(NEW).greet), aiohttp.ClientSession(url) as http:
        body = {"type": "greet", "data": {"nmae": "World"}}
        async with http.post("/tasks", json=body) as response:
            task_id = (await response.json())["task_id"]
        await until_retried(client, task_id)
        async with http.get(f"/tasks/{task_id}") as response:
            task = await response.json()

    assert (task["status"], task["attempts"]) == ("retrying", 0)
    assert re.fullmatch(MISSING_NAME, task["error"])


async def test_data_that_no_program_has_checked_fails_after_a_few_tries(
    url: str, client: Client, load: Load, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(failed_starts, "UNCHECKED_STARTS_MAX", 2)
    async with working(url, load(NEW).greet):
        wrong = await client.submit("greet", {"nmae": "World"})
        newer = await client.submit(load(RENAMED).greet, "World", greeting="Good morning")

        with pytest.raises(TaskFailed, match=MISSING_NAME):
            await wrong.result(timeout=10)

        async def after_second_start():
            kinds = [event["kind"] for event in await client.task_events(newer.id)]
            task = await newer.task()
            return task if kinds.count("leased") >= 2 and task["status"] != "processing" else None

        task = await wait_until(after_second_start, what="a second start")

    assert task["status"] != "failed"
    assert task["attempts"] == 0


async def test_a_handler_that_refuses_its_data_itself_fails_for_good(
    url: str, client: Client, load: Load
) -> None:
    strict = load(OLD.replace("return", "from quorate import GiveUp; raise GiveUp('no'); return"))
    async with working(url, strict.greet):
        handle = await client.submit(strict.greet, "World")

        with pytest.raises(TaskFailed, match="no"):
            await handle.result(timeout=10)


async def test_a_process_that_imports_a_newer_version_is_no_failed_attempt(
    url: str, client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    in_process = OLD.replace("async def", "def").replace("max_attempts=1", "process=True")
    path = tmp_path / "deployed_greetings.py"
    path.write_text(in_process)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    module = importlib.import_module("deployed_greetings")
    path.write_text(in_process.replace("name", "person"))
    async with working(url, module.greet):
        handle = await client.submit(module.greet.using(max_attempts=1), "World")
        task = await until_retried(client, handle.id)

    assert (task["status"], task["attempts"]) == ("retrying", 0)

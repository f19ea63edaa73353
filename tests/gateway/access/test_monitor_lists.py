"""With `--monitor-meta` and `--monitor-steps`, the role `monitor` gets what is listed, no more."""

import asyncio

import click
import pytest
import pytest_asyncio
from click.testing import CliRunner

from quorate.cli.commands import node
from quorate.cli.commands.shared_options import shared_options
from quorate.cli.commands.tasks import list_tasks
from quorate.client.client import Client
from quorate.client.errors import Forbidden
from quorate.gateway.access.shared_settings import SharedSettings
from tests.gateway.access.conftest import bearer
from tests.gateway.access.test_monitor import NAMES, document, places_over_http
from tests.marked_cluster import Marked, marker

__all__ = ["document"]

pytestmark = [pytest.mark.asyncio(loop_scope="module"), pytest.mark.slow]

SHARED = SharedSettings(monitor_meta=("document", marker("meta_name")), monitor_steps=("zq-type*",))
STEP_NAMES = {"step", "failed_step", "sleep", "child", "signal", "awaited"}
DOCUMENT = {"document": "D-1042", "email": "ann@example.com"}


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def marked(guarded):
    """Also has a blocked workflow of a type that is not listed, with the meta `DOCUMENT`."""
    token, marked = guarded.issue(marker("token"), ["admin"]), Marked()
    async with Client(guarded.url, token=token) as client:
        marked.tasks["document"] = (await client.submit("scan", queue="docs", meta=DOCUMENT)).id
        worker = await client.call("register", {"queues": ["docs"], "steps": True})
        asked = {"id": worker["worker_id"], "wait": 30, "steps": True}
        (task,) = (await client.call("lease", asked))["tasks"]
        lease, name = {"id": task["id"], "lease_token": task["lease_token"]}, marker("unlisted")
        page = await client.call("add_steps", lease | {"steps": [{"name": name, "sleep": 999}]})
        await client.call("suspend", lease | {"until": [[name]], "cursor": page["next"]})
    return await marked.fill(guarded.url, token)


async def test_all_routes_together_show_only_what_is_listed(web, document, marked, tokens):
    found = await places_over_http(web, document, marked, tokens["monitor"])

    assert found & (marked.places - NAMES) == {"meta_name", "meta", *STEP_NAMES}


async def test_support_finds_a_document_by_its_exact_number(guarded, marked, tokens):
    async with Client(guarded.url, token=tokens["monitor"]) as client:
        (task,) = (await client.tasks_page(meta={"document": "D-1042"}))["tasks"]
        partly = await client.tasks_page(meta={"document": "D-104"})

    assert (task["id"], task["meta"]) == (marked.tasks["document"], {"document": "D-1042"})
    assert (task["data"], partly["tasks"]) == ("(hidden)", [])


async def test_the_command_line_finds_it_too(guarded, marked, tokens):
    words = ["--meta", "document=D-1042", "--json", "--url", guarded.url]

    done = await asyncio.to_thread(
        CliRunner().invoke, list_tasks, words, env={"QUORATE_TOKEN": tokens["monitor"]}
    )

    assert marked.tasks["document"] in done.output
    assert DOCUMENT["email"] not in done.output


@pytest.mark.usefixtures("marked")
async def test_a_token_for_other_queues_does_not_find_it(guarded):
    async with Client(guarded.url, token=guarded.issue("team", ["monitor"], ["mail"])) as client:
        assert (await client.tasks_page(meta={"document": "D-1042"}))["tasks"] == []


@pytest.mark.usefixtures("marked")
@pytest.mark.parametrize("path", ["/tasks", "/tasks/errors"])
@pytest.mark.parametrize("name", ["meta.email", "meta", "meta.document.a", "meta.Document", "text"])
async def test_a_right_and_a_wrong_guess_get_the_same_refusal(web, tokens, path, name):
    async def ask(guess):
        query = {"meta.document": "D-1042", name: guess}
        answer = await web.get(path, params=query, headers=bearer(tokens["monitor"]))
        return answer.status, await answer.text()

    right, wrong = await ask(DOCUMENT["email"]), await ask("bob@example.com")

    assert right == wrong
    assert right[0] == 403
    assert "it can search by meta.document" in right[1]


@pytest.mark.usefixtures("marked")
async def test_a_guess_is_refused_over_connect_too(guarded, tokens):
    async with Client(guarded.url, token=tokens["monitor"]) as client:
        with pytest.raises(Forbidden):
            await client.tasks_page(meta=DOCUMENT)


async def test_the_lists_take_commas_repetitions_and_spaces():
    found = []

    @click.command()
    @shared_options
    def command(shared):
        found.append(shared)

    words = ["--monitor-meta", "order, document", "--monitor-meta", "order"]

    CliRunner().invoke(command, words, env={"QUORATE_MONITOR_STEPS": "send mail,billing.*,"})

    assert found == [SharedSettings(None, ("document", "order"), ("billing.*", "send mail"))]


@pytest.mark.parametrize("name", ["*", "meta.order", "order=1"])
async def test_what_is_not_the_name_of_a_member_is_refused(name):
    done = CliRunner().invoke(node.node, ["--monitor-meta", name])

    assert f"list exact names, such as order,document, not {name!r}" in done.output

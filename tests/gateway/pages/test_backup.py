"""`GET /cluster/backup`, and the client that saves it."""

from __future__ import annotations

import asyncio
import io
import os
import socket
from contextlib import asynccontextmanager
from pathlib import Path

import aiohttp
import pytest
from aiohttp import web

from quorate.base.errors import NoQuorum, StorageError
from quorate.client import backup
from quorate.client.client import Client
from quorate.client.errors import RequestRefused
from quorate.cluster.snapshots.restore import read_backup
from quorate.cluster.state_machine.flow_control.queries import GetLimit
from quorate.cluster.state_machine.output.queries import GetOutput
from quorate.cluster.state_machine.read_only.searches.queries import GetTask

pytestmark = pytest.mark.asyncio(loop_scope="module")


def names_in(directory: Path) -> list[str]:
    return [entry.name for entry in directory.iterdir()]


@asynccontextmanager
async def serving(send_backup, livez=None):
    """A server with these handlers; yields its URL."""
    app = web.Application()
    app.router.add_get("/cluster/backup", send_backup)
    if livez is not None:
        app.router.add_get("/livez", livez)
    runner = web.AppRunner(app, handler_cancellation=True)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        yield f"http://127.0.0.1:{runner.addresses[0][1]}"
    finally:
        await runner.cleanup()


@pytest.mark.slow
async def test_the_client_saves_what_was_acknowledged(url: str, tmp_path: Path) -> None:
    async with Client(url) as client:
        handle = await client.submit("later", delay=1000)

        size = await client.backup(tmp_path / "backup")

    assert size == (tmp_path / "backup").stat().st_size
    assert read_backup(tmp_path / "backup").machine.answer(GetTask(handle.id)) is not None


@pytest.mark.slow
async def test_a_backup_has_the_owners(url: str, tmp_path: Path) -> None:
    async with Client(url) as client:
        await client.call("set_limit", {"name": "crm", "concurrency": 1, "owners": ["shop"]})
        await client.backup(tmp_path / "backup")

    assert read_backup(tmp_path / "backup").machine.answer(GetLimit("crm")).owners == ("shop",)


@pytest.mark.slow
async def test_a_backup_has_the_output_of_tasks(url: str, queue: str, tmp_path: Path) -> None:
    async with Client(url) as client:
        handle = await client.submit("t", queue=queue)
        (lease,) = await client.lease((await client.register(queues=[queue]))["worker_id"])
        run = {"id": handle.id, "lease_token": lease["lease_token"]}
        await client.call("emit", run | {"offset": 0, "values": [1, 2]})
        await client.backup(tmp_path / "backup")

    page = read_backup(tmp_path / "backup").machine.answer(GetOutput(handle.id))
    assert page.values == (b"\x01", b"\x02")


async def test_head_writes_no_backup(http: aiohttp.ClientSession) -> None:
    async with http.head("/cluster/backup") as answer:
        assert answer.status == 200
        assert answer.content_type == "application/octet-stream"


async def test_a_query_is_refused(http: aiohttp.ClientSession) -> None:
    async with http.get("/cluster/backup", params={"x": "1"}) as answer:
        assert answer.status == 422


@pytest.mark.slow
@pytest.mark.parametrize(
    ("status", "body", "reason"),
    [(200, b"QSN1", "the file ends early"), (500, b'{"detail": "no space"}', "no space")],
)
async def test_if_a_node_sends_no_complete_backup_the_next_one_is_asked(
    url: str, tmp_path: Path, status: int, body: bytes, reason: str
) -> None:
    async def answer(_request: web.Request) -> web.Response:
        return web.Response(status=status, body=body)

    async with serving(answer) as broken:
        async with Client([broken, url]) as client:
            await client.backup(tmp_path / "backup")
        async with Client(broken, patience_seconds=0) as client:
            with pytest.raises(NoQuorum, match=reason):
                await client.backup(tmp_path / "none")

    assert names_in(tmp_path) == ["backup"]


async def test_a_file_that_cannot_be_written_is_named(url: str, tmp_path: Path) -> None:
    async with Client(url) as client:
        with pytest.raises(StorageError, match="No such file or directory"):
            await client.backup(tmp_path / "missing" / "backup")


async def test_a_server_that_has_no_backups_says_so(tmp_path: Path) -> None:
    runner = web.AppRunner(web.Application())
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        async with Client(f"http://127.0.0.1:{runner.addresses[0][1]}") as client:
            with pytest.raises(RequestRefused, match="HTTP 404"):
                await client.backup(tmp_path / "backup")
    finally:
        await runner.cleanup()


@pytest.mark.slow
async def test_a_named_pipe_gets_the_backup_and_stays_a_pipe(url: str, tmp_path: Path) -> None:
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)

    async with Client(url) as client:
        saving = asyncio.create_task(client.backup(pipe))
        reader = await asyncio.create_subprocess_exec("cat", pipe, stdout=asyncio.subprocess.PIPE)
        reading = asyncio.create_task(reader.communicate())
        size = await saving

    assert pipe.is_fifo()
    assert len((await reading)[0]) == size


@pytest.mark.slow
async def test_a_symbolic_link_is_followed(url: str, tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to("elsewhere")

    async with Client(url) as client:
        size = await client.backup(tmp_path / "link")

    assert (tmp_path / "link").is_symlink()
    assert (tmp_path / "elsewhere").stat().st_size == size


async def test_a_stream_gets_no_second_backup_after_part_of_one(url: str) -> None:
    async def begin(_request):
        return web.Response(body=b"QSN1")

    stream = io.BytesIO()
    async with serving(begin) as broken, Client([broken, url]) as client:
        with pytest.raises(StorageError, match=r"incomplete.* after 4 bytes"):
            await client.backup(stream)

    assert stream.getvalue() == b"QSN1"


@pytest.mark.slow
async def test_a_stream_that_got_nothing_gets_the_backup_of_the_next_node(url: str) -> None:
    async def page(_request):
        return web.Response(text="<html>")

    stream = io.BytesIO()
    async with serving(page) as broken, Client([broken, url]) as client:
        size = await client.backup(stream)

    assert read_backup(io.BytesIO(stream.getvalue())).place.log_index > 0
    assert len(stream.getvalue()) == size


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(backup, "QUIET_SECONDS", 0.01)
    monkeypatch.setattr(backup, "PROBE_SECONDS", 0.5)


@pytest.mark.slow
@pytest.mark.usefixtures("impatient")
async def test_a_frozen_node_is_named_and_the_next_one_is_asked(url, tmp_path, caplog) -> None:
    with socket.create_server(("127.0.0.1", 0)) as never_accepting:
        frozen = f"http://127.0.0.1:{never_accepting.getsockname()[1]}"
        async with Client([frozen, url]) as client:
            await client.backup(tmp_path / "backup")

    assert names_in(tmp_path) == ["backup"]
    assert f"no backup from {frozen}, trying again: it does not respond" in caplog.text


@pytest.mark.slow
@pytest.mark.usefixtures("impatient")
async def test_a_node_that_freezes_while_it_sends_is_given_up(url, tmp_path) -> None:
    async def freeze(_request):
        await asyncio.Event().wait()

    async def begin(request):
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(b"QSN1")
        await freeze(request)

    async with serving(begin, freeze) as frozen, Client([frozen, url]) as client:
        size = await client.backup(tmp_path / "backup")

    assert (tmp_path / "backup").stat().st_size == size > 4


@pytest.mark.slow
@pytest.mark.usefixtures("impatient")
async def test_a_node_that_responds_may_take_long_to_write_its_backup(http, tmp_path) -> None:
    async with http.get("/cluster/backup") as answer:
        content = await answer.read()
    probes = asyncio.Queue()

    async def livez(request):
        probes.put_nowait(request)
        return web.Response()

    async def send_after_three_probes(_request):
        for _ in range(3):
            await probes.get()
        return web.Response(body=content)

    async with serving(send_after_three_probes, livez) as slow, Client(slow) as client:
        assert await client.backup(tmp_path / "backup") == len(content)

"""A node behind a reverse proxy that forwards the `Host` header, as most do."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import aiohttp
import pytest

from tests.conftest import CommandLine
from tests.ports import next_port
from tests.waiting import wait_until

NGINX = shutil.which("nginx", path="/usr/sbin:/usr/bin:/usr/local/bin")
HOST = "tasks.example.com"
CONFIGURATION = """
daemon off;
pid {directory}/nginx.pid;
error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path {directory}/body;
    proxy_temp_path {directory}/proxy;
    server {{
        listen 127.0.0.1:{port};
        location / {{
            proxy_pass http://{node};
            proxy_http_version 1.1;
            proxy_set_header Host $http_host;
            proxy_set_header Upgrade $http_upgrade;
            proxy_set_header Connection upgrade;
        }}
    }}
}}
"""

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(NGINX is None, reason="nginx is not installed: apt-get install nginx-light"),
]


@pytest.fixture
def nginx(tmp_path: Path, command_line: CommandLine) -> Iterator[str]:
    """The address of an nginx in front of a node that knows its public name."""
    port, node = next_port(), f"127.0.0.1:{next_port()}"
    options = ("--id", "node1", "--cluster", f"node1=127.0.0.1:{next_port()}", "--http", node)
    configuration = tmp_path / "nginx.conf"
    configuration.write_text(CONFIGURATION.format(directory=tmp_path, port=port, node=node))
    with command_line.running("node", *options, "--data", "data", "--allowed-hosts", HOST):
        process = subprocess.Popen([str(NGINX), "-p", str(tmp_path), "-c", str(configuration)])
        try:
            yield f"http://127.0.0.1:{port}"
        finally:
            process.terminate()
            process.wait(timeout=30)


async def test_a_node_serves_the_public_name_that_it_was_given(nginx: str) -> None:
    async with aiohttp.ClientSession(nginx, headers={"Host": HOST}) as http:

        async def is_ready() -> bool:
            try:
                async with http.get("/readyz") as answer:
                    return answer.status == 200
            except aiohttp.ClientConnectionError:
                return False

        await wait_until(is_ready, what="the node behind nginx")
        task = {"type": "noop", "data": None}
        async with http.post("/tasks", json=task, headers={"Origin": f"http://{HOST}"}) as own:
            pass
        async with http.post("/tasks", json=task, headers={"Origin": "http://x.example"}) as other:
            pass
        async with http.get("/tasks", headers={"Host": "x.example"}) as wrong:
            problem = await wrong.json(content_type=None)
        async with http.ws_connect("/connect", protocols=("quorate.1.5",)) as socket:
            protocol = socket.protocol

    assert (own.status, other.status, wrong.status) == (201, 403, 403)
    assert "--allowed-hosts" in problem["detail"]
    assert protocol == "quorate.1.5"

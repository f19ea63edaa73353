"""The commands of `docker.md` keep or delete the tasks of a nearly full cluster, as it says.

The volumes are Docker's own, on the engine's disk. So a quota makes them small.
"""

import subprocess
from secrets import token_hex

import pytest

from quorate.chaos.targets.engine import Engine
from tests.docker.conftest import IS_WANTED
from tests.manual.pages import ROOT, code
from tests.ports import HOST, next_port
from tests.runbooks.installation import Installation, Node, end
from tests.runbooks.site import DISK_KIBIBYTES

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not IS_WANTED, reason="QUORATE_TEST_DOCKER=1 runs this, on Docker's engine"),
]


class Project(Installation):
    """`docker-compose.yml` as it is, with a name and ports of its own."""

    def __init__(self, folder, image):
        super().__init__(folder)
        self.name = f"quorate-runbook-{token_hex(4)}"
        ports = {f"QUORATE_PORT{number}": str(next_port()) for number in (1, 2, 3)}
        self.running = [Node(f"{HOST}:{port}") for port in ports.values()]
        self._variables = ports | {
            "COMPOSE_FILE": str(ROOT / "docker-compose.yml"),
            "COMPOSE_PROJECT_NAME": self.name,
            "QUORATE_IMAGE": image,
            "QUORATE_DISK_BYTES_MAX": str(DISK_KIBIBYTES * 1024 * 8 // 10),
        }
        asked = subprocess.run(["docker", "compose", "version"], capture_output=True, check=False)
        self._program = "docker-compose" if asked.returncode else "docker compose"
        self.attached = []  # The processes of `up`.

    async def launch(self, script):
        script = script.replace("docker compose", self._program)
        return await super().launch(script, **self._variables)

    async def up(self):
        script = code("docs/operating/docker.md", "sh")[0]
        self.attached.append(await self.launch(f"exec >> up.log 2>&1\n{script}"))
        return await self.settled()


@pytest.fixture
async def site(tmp_path):
    engine = Engine.connect()
    site = Project(tmp_path, engine.image_of(ROOT))
    try:
        await site.up()
        yield site
    finally:
        for process in site.attached:
            await end(process)
        engine.remove_project(site.name)


async def test_down_keeps_all_tasks_unless_it_deletes_the_volumes(site, tasks, runbook):
    book = runbook("docker.md#docker-compose")
    of_project = f"--quiet --filter label=com.docker.compose.project={site.name}"

    await book.run("down")
    assert await site.run(f"docker ps --all {of_project}") == ""
    await site.up()

    await tasks.check()
    await book.run("down -v")
    assert await site.run(f"docker volume ls {of_project}") == ""

"""The life of a single server: the commands of its page, as they are written, on its files."""

import os
import re
import shutil
import subprocess
import threading
from contextlib import contextmanager, suppress

import pytest

from quorate import BlockingClient, QuorateError, TaskUnknown
from quorate.chaos.targets.engine import Engine
from quorate.protocol.wire.ids import new_id
from tests.docker.conftest import BUILDS_THE_IMAGE
from tests.manual.pages import ROOT, block, code, prose, spans
from tests.ports import next_port
from tests.waiting import until

pytestmark = [pytest.mark.long, BUILDS_THE_IMAGE]

PAGE = "docs/operating/single-server.md"
HANDLERS = """
import time
from quorate import schedule

@task("slow")
def slow() -> None:
    time.sleep(6)

@schedule(every={every}, name="tick")
@task("tick")
def tick() -> int:
    return {every}
"""


class Server:
    """A copy of the folder, and an application that notes which tasks were acknowledged."""

    def __init__(self, folder, environment, ports):
        self.folder, self.environment = folder, environment
        self.urls = [f"http://127.0.0.1:{port}" for port in ports]
        self.acknowledged = []
        self.blocks_left = set(code(PAGE, "sh"))

    def attempt(self, script):
        return subprocess.run(
            ["sh", "-ec", script],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=600,
            check=False,
        )

    def run(self, script):
        done = self.attempt(script)
        assert done.returncode == 0, done.stdout
        return done.stdout

    def run_block(self, part):
        self.blocks_left.discard(script := block(PAGE, part, "sh"))
        return self.run(script)

    def run_span(self, part):
        (command,) = (each for each in spans(prose(PAGE)) if part in each)
        return self.run(command)

    def write_handlers(self, more):
        shipped = (ROOT / "deploy/single-server/app/tasks.py").read_text()
        (self.folder / "app/tasks.py").write_text(shipped + more)

    def client(self, nodes=1):
        settings = (self.folder / ".env").read_text()
        (token,) = re.findall(r"^QUORATE_APP_TOKEN=(.*)", settings, re.MULTILINE)
        return BlockingClient(self.urls[:nodes], token=token)

    @contextmanager
    def submitting(self, nodes=1):
        is_over, before = threading.Event(), len(self.acknowledged)

        def submit():
            while not is_over.wait(0.1):
                with suppress(QuorateError):
                    self.acknowledged.append(client.submit("greet", "you").id)

        with self.client(nodes) as client:
            thread = threading.Thread(target=submit)
            thread.start()
            try:
                until(lambda: len(self.acknowledged) > before)
                yield client
                before = len(self.acknowledged)
                until(lambda: len(self.acknowledged) > before)
            finally:
                is_over.set()
                thread.join()

    def check(self, *, every, nodes=1):
        """Each acknowledged task completes, and the schedule fires again with the newest code."""
        with self.client(nodes) as client:
            results = {client.handle(each).result(timeout=90) for each in self.acknowledged}
            assert results == {"Hello, you"}
            assert client.schedule("tick")["every"] == every
            former = client.schedule("tick")["last"]

            def new_run():
                last = client.schedule("tick")["last"]
                return last and (former is None or last["at"] > former["at"]) and last["task_id"]

            assert client.handle(until(new_run)).result(timeout=90) == every


def compose_environment(tmp_path):
    """An environment in which `docker compose` works, if need be with the tests' own plugin."""
    environment = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("QUORATE_", "COMPOSE_"))
    }
    if subprocess.run(
        ["docker", "compose", "version"], capture_output=True, check=False
    ).returncode:
        if not (plugin := shutil.which("docker-compose-plugin")):
            pytest.skip("needs `docker compose`, which `make test-long` installs")
        (plugins := tmp_path / "docker/cli-plugins").mkdir(parents=True)
        (plugins / "docker-compose").symlink_to(plugin)
        environment["DOCKER_CONFIG"] = str(plugins.parent)
    return environment


@pytest.fixture
def server(tmp_path):
    environment = compose_environment(tmp_path)
    folder = tmp_path / f"quorate-single-{new_id()[-8:]}"  # Compose names the project after it.
    shutil.copytree(ROOT / "deploy/single-server", folder)
    ports = [next_port() for _ in range(3)]
    lines = [f"QUORATE_PORT{number}={port}" for number, port in enumerate(ports, 1)]
    lines.append(f"QUORATE_IMAGE={Engine.connect().image_of(ROOT)}")
    (folder / ".env").write_text("\n".join(lines))  # A user's file, without a last newline.
    made = Server(folder, environment, ports)
    yield made
    print(made.attempt("docker compose logs --tail 60").stdout)  # noqa: T201 - Shown on a failure.
    made.run("docker compose --profile admin down --volumes --remove-orphans --timeout 0")


def start(server):
    assert "Hello, World" in server.run_block("submit greet")
    assert "QUORATE_PORT1=" in (server.folder / ".env").read_text()
    assert re.search(
        r"^ok +backups", server.run("docker compose run --rm admin doctor"), re.MULTILINE
    )


def deploy_schedules(server):
    for every in (3, 2):
        server.write_handlers(HANDLERS.format(every=every))
        with server.submitting():
            server.run_span("deploy.sh")
        server.check(every=every)
    assert "WARNING" not in server.run("docker compose logs worker")


def stop_during_a_task(server):
    """No task runs twice, although it ends while its worker is being stopped."""
    for command in ("./deploy.sh", "docker compose restart"):
        with server.client() as client:
            handle = client.submit("slow")
            until(lambda handle=handle: handle.status() == "processing")
            server.run(command)
            handle.result(timeout=90)
            assert handle.task()["deliveries"] == 1, command
        server.check(every=2)


def deploy_broken_code(server):
    server.write_handlers("import missing_module")
    done = server.attempt("./deploy.sh")
    assert (done.returncode, "missing_module" in done.stdout) == (1, True), done.stdout
    server.check(every=2)
    server.write_handlers(HANDLERS.format(every=2))


def back_up_and_restore(server):
    server.run_block("admin backup")
    good = (server.folder / "backups/manual.backup").read_bytes()
    assert list(server.folder.glob("backups/quorate-node1-*.backup"))
    with server.client() as client:
        later = client.submit("greet", "you").id

    server.run(f"docker compose down; docker volume rm {server.folder.name}_data")
    assert server.attempt(block(PAGE, "admin backup", "sh")).returncode
    server.run("docker compose up --detach; docker compose cp node:/backups .")
    assert (server.folder / "backups/manual.backup").read_bytes() == good
    until(lambda: "STARTING EMPTY" in server.run("docker compose logs node"))

    server.run_block("admin restore")
    server.run_span("maintenance off")

    server.check(every=2)
    with server.client() as client, pytest.raises(TaskUnknown):
        client.task(later)


def grow_and_kill_the_leader(server):
    with server.submitting():
        server.run_block("cluster add")
    with server.submitting(nodes=3) as client:
        cluster = client.cluster()
        assert len(cluster["members"]) == 3
        server.run(f"docker compose kill {cluster['leader'].removesuffix('1')}")
    server.check(every=2, nodes=3)

    server.write_handlers(HANDLERS.format(every=3))
    with server.submitting(nodes=3):
        server.run("./deploy.sh")
    server.check(every=3, nodes=3)


def test_the_pages_commands_keep_each_task_and_the_schedule(server):
    start(server)
    deploy_schedules(server)
    stop_during_a_task(server)
    deploy_broken_code(server)
    back_up_and_restore(server)
    grow_and_kill_the_leader(server)

    assert server.blocks_left == set()
    print(f"{len(server.acknowledged)} acknowledged tasks have completed")  # noqa: T201

"""The project and the node that the TypeScript tests share, and their encryption key."""

import fcntl
import json
import os
import shutil

import pytest

from quorate import BlockingClient
from quorate.runtime.child_process import PARENT_VARIABLE
from tests.conftest import CommandLine
from tests.ports import next_base
from tests.typescript.faulty_proxy import faulty_proxy
from tests.typescript.project import KEY, ROOT, Project


@pytest.fixture(scope="session")
def project(request, tmp_path_factory):
    """The first process of a test run builds it, and each gets a copy."""
    shared = tmp_path_factory.getbasetemp()
    if hasattr(request.config, "workerinput"):  # This is a process of pytest-xdist.
        shared = shared.parent
    record = shared / "typescript.json"
    with (shared / "typescript.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not record.exists():
            built = Project(tmp_path_factory.mktemp("built"))
            built.build(archive=os.environ.get("QUORATE_TEST_ARCHIVE"))  # Set by `make release`.
            record.write_text(json.dumps([str(built.directory), built.archive]))
    project = Project(tmp_path_factory.mktemp("typescript"))
    directory, project.archive = json.loads(record.read_text())
    shutil.copytree(directory, project.directory, symlinks=True, dirs_exist_ok=True)
    return project


@pytest.fixture(autouse=True)
def _key(monkeypatch):
    monkeypatch.setenv("QUORATE_ENCRYPTION_KEYS", KEY)


@pytest.fixture(scope="module")
def lease_seconds():
    """A module whose tests wait for heartbeats overrides this."""
    return 15


@pytest.fixture(scope="module")
def urls(project, tmp_path_factory, command_server, lease_seconds):  # noqa: ARG001 - Without it, nothing starts.
    command_line = CommandLine(tmp_path_factory.mktemp("cluster"), command_server)
    options = ["--nodes=1", "--workers=1", f"--port={next_base()}", "--json", "--data=data"]
    options += [f"--lease-seconds={lease_seconds}", "--app=tests.typescript.handlers"]
    options += ["--app=examples.typescript.stories", "--app=examples.typescript.rendering"]
    variables = {
        PARENT_VARIABLE: str(os.getpid()),
        "PYTHONPATH": str(ROOT),
        "QUORATE_ENCRYPTION_KEYS": KEY,
    }
    with command_line.running("up", *options, **variables) as process:
        events = (json.loads(line) for line in process.stdout if line.startswith("{"))
        yield next(event["urls"] for event in events if event["event"] == "ready")


@pytest.fixture(scope="module")
def client(urls):
    with BlockingClient(urls) as client:
        yield client


@pytest.fixture
def proxy(urls):
    with faulty_proxy(urls[0]) as proxy:
        yield proxy

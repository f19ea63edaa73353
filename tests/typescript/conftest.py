"""The project and the node that the TypeScript tests share, and their encryption key."""

import json
import os
from functools import cache

import pytest

from quorate import BlockingClient
from quorate.runtime.child_process import PARENT_VARIABLE
from tests.conftest import CommandLine
from tests.ports import next_base
from tests.typescript.faulty_proxy import faulty_proxy
from tests.typescript.project import KEY, ROOT, Project


@cache
def built(make_folder):
    project = Project(make_folder("typescript"))
    project.build(archive=os.environ.get("QUORATE_TEST_ARCHIVE"))  # Set by `make release`.
    return project


@pytest.fixture(scope="session")
def project(tmp_path_factory):
    """Each module that imports this fixture would build the project again, without the cache."""
    return built(tmp_path_factory.mktemp)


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

"""Sets up the Django project `shop` in the tests' process, with a database in a file."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import django
import pytest
from django.conf import settings
from django.core.management import call_command
from django.db import connections
from django.test import override_settings

from quorate import BlockingClient
from quorate.client.outbox.relays import stop_relays
from quorate.django import QuorateBackend
from quorate.django.handlers import project_handlers
from quorate.testing.cluster import MemoryCluster
from tests.tokens import write_tokens

PROJECT = Path(__file__).parent

# Django must be set up before the tests' modules are imported, because they import the project.
sys.path.append(str(PROJECT))
os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
django.setup()
del os.environ["DJANGO_SETTINGS_MODULE"]


@pytest.fixture
def database(tmp_path: Path) -> Iterator[str]:
    """The file of the project's database. The worker's threads connect to it as well."""
    configured = connections.databases["default"]
    before, path = configured["NAME"], str(tmp_path / "shop.sqlite3")
    configured["NAME"] = path
    connections.close_all()
    call_command("migrate", run_syncdb=True, verbosity=0)
    yield path
    connections.close_all()
    configured["NAME"] = before


@pytest.fixture
def tokens(request: pytest.FixtureRequest, tmp_path: Path) -> dict[str, str]:
    """The token of each role, or none. `with_least_rights` runs a test in both ways."""
    return write_tokens(tmp_path / "tokens.toml") if getattr(request, "param", False) else {}


@pytest.fixture
def shop(
    database: str, tokens: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[MemoryCluster]:
    """A cluster to which the project submits its tasks. It has no worker yet.

    If it needs tokens, the project has the role `submit`, and the test's own clients have all.
    """
    assert Path(database).exists()
    monkeypatch.setenv("QUORATE_TOKEN", tokens.get("admin", ""))
    with MemoryCluster(tokens_file=tmp_path / "tokens.toml" if tokens else None) as cluster:
        options = {"url": cluster.url, "backoff": {"initial": 0.01}, "token": tokens.get("submit")}
        configured = {"default": {**settings.TASKS["default"], "OPTIONS": options}}
        with override_settings(TASKS=configured):
            yield cluster
            stop_relays()


@pytest.fixture
def work(shop: MemoryCluster, tokens: dict[str, str]) -> Callable[..., None]:
    """Starts a worker for the project's tasks. If it needs a token, it has the role `work`."""

    def start(**worker: Any) -> None:
        configured = settings.TASKS["default"]
        options = {**configured["OPTIONS"], "token": tokens.get("work")}
        backend = QuorateBackend("default", {**configured, "OPTIONS": options})
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("QUORATE_TOKEN", tokens.get("work", ""))
            shop.serve(*project_handlers(backend), **worker)

    return start


@pytest.fixture
def finish(shop: MemoryCluster) -> Iterator[Callable[[Any], Any]]:
    """Waits for the end of a task and returns its refreshed result."""
    with BlockingClient(shop.url) as client:

        def wait(result: Any) -> Any:
            client.handle(result.id).ended(timeout=60)
            result.refresh()
            return result

        yield wait

"""Fixtures of the upgrade tests: the released versions of Quorate, and terminal output."""

from __future__ import annotations

from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from quorate.node.local.cluster import LocalCluster, LocalSettings
from tests.cluster.conftest import cluster
from tests.crash.conftest import make_nodes, report, seed
from tests.ports import next_base
from tests.upgrade.released import LAST, NotInHistory, program, unpack

__all__ = ["cluster", "make_nodes", "release", "released_root", "report", "seed"]


async def install(local: LocalCluster, command: tuple[str, ...], *nodes: str) -> None:
    """Stop those of the *nodes* that run, and then start all of them with the program *command*."""
    for node in filter(local.is_running, nodes):
        await local.children[node].stop(timeout_seconds=30)
    for node in nodes:
        local.programs[node] = command
        await local.start_node(node)


def with_releases(*versions: str) -> pytest.MarkDecorator:
    """Run a test with these releases. Older ones may only write data for today's code."""
    return pytest.mark.parametrize("release", versions, indirect=True)


@pytest.fixture(scope="session", params=[LAST])
def release(request: pytest.FixtureRequest) -> str:
    """The last release, unless the test has `with_releases`."""
    return request.param


@pytest.fixture(scope="session")
def released_root(release: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of the released packages; without the commit, the test is skipped."""
    try:
        return unpack(release, tmp_path_factory.mktemp("released"))
    except NotInHistory as error:
        pytest.skip(str(error))


@pytest.fixture
async def start_released(released_root, tmp_path):
    """Starts the nodes and the worker `old` of the release, and waits only until the nodes listen.

    Unlike `start_cluster`, it does without today's client, which may not work with these nodes.
    """
    async with AsyncExitStack() as stack:

        async def start(**settings):
            ports = {"http_port": next_base(), "raft_port": next_base()}
            started = LocalCluster(LocalSettings(data=tmp_path, workers=0, **ports, **settings))
            started.programs = dict.fromkeys((*started.places, "old"), program(released_root))
            await stack.enter_async_context(started)
            await started.start_nodes()
            await started.start_worker("old")
            return started

        yield start

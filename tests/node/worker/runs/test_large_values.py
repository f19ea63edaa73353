"""Handlers get large data and return large results, also as children and dependencies."""

import pytest

from quorate.gateway.client.client import Client
from quorate.node import Context
from tests.node.worker.large_handlers import album, longer
from tests.node.working import working

PHOTO = bytes(range(256)) * 4_200


@pytest.mark.slow
def test_large_values_pass_through_a_workflow(quorate_cluster):
    quorate_cluster.serve(album, longer)

    handle = album.using(depends_on=[longer.submit(PHOTO + b"?")]).submit(PHOTO)

    assert handle.result(timeout=30) == [PHOTO + b"?!", PHOTO + b"!"]
    (submitted,) = quorate_cluster.submitted(album)
    assert (submitted.arguments, submitted.result) == ({"photo": PHOTO}, handle.result())


def test_a_workflow_with_large_values_runs_without_a_cluster():
    assert album(Context(), PHOTO) == [PHOTO + b"!"]


@pytest.mark.slow
async def test_a_process_gets_and_returns_large_values(start_cluster):
    cluster = await start_cluster(nodes=1, workers=0)
    async with Client(cluster.urls) as client, working(cluster.urls, album, longer):
        assert await (await client.submit(album, PHOTO)) == [PHOTO + b"!"]

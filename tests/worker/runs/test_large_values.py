"""Handlers get large data and return large results, also as children and dependencies."""

import pytest

from quorate import BlockingClient, Context, task
from quorate.base.values.constants import LARGE_BYTES_MAX, PAYLOAD_BYTES_MAX
from tests.worker.large_handlers import album, longer
from tests.worker.steps.trail import started

pytestmark = pytest.mark.slow

PHOTO = bytes(range(256)) * 4_200


def test_large_values_pass_through_a_workflow(quorate_cluster):
    quorate_cluster.serve(album, longer)

    handle = album.using(depends_on=[longer.submit(PHOTO + b"?")]).submit(PHOTO)

    assert handle.result(timeout=30) == [PHOTO + b"?!", PHOTO + b"!"]
    (submitted,) = quorate_cluster.submitted(album)
    assert (submitted.arguments, submitted.result) == ({"photo": PHOTO}, handle.result())


def test_a_workflow_with_large_values_runs_without_a_cluster():
    assert album(Context(), PHOTO) == [PHOTO + b"!"]


@pytest.mark.parametrize("size", [PAYLOAD_BYTES_MAX - 10, 3 * PAYLOAD_BYTES_MAX])
def test_a_function_may_return_a_large_value(quorate_cluster, size):
    calls = []

    def draw():
        calls.append(size)
        return {"image": b"x" * size}

    @task("flow")
    def flow(context):
        drawn = context.step("draw", draw).result()
        context.sleep("later", 60).result()
        return len(drawn["image"])

    quorate_cluster.serve(flow)
    handle = flow.submit()
    quorate_cluster.advance(61)

    assert (handle.result(), calls) == (size, [size])
    assert handle.steps()[0]["result_bytes"] > PAYLOAD_BYTES_MAX
    with BlockingClient(quorate_cluster.url) as client:
        assert client.result(handle.id, step="draw#1") == draw()


def test_a_result_over_the_limit_completes_its_step_and_cannot_be_used(quorate_cluster):
    @task("flow")
    def flow(context):
        return len(context.step("draw", bytes, LARGE_BYTES_MAX).result())

    handle = started(quorate_cluster, flow)

    assert handle.status() == "failed"
    assert handle.steps()[0]["status"] == "completed"
    assert "draw#1" in handle.task()["error"]
    assert "bytes, the limit is 67,108,864" in handle.task()["error"]

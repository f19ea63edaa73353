"""A workflow that sends tasks of Celery."""

import pytest
from celery import Celery

import quorate.celery.scheme  # noqa: F401 - It registers the transport.
from quorate import task
from tests.worker.steps.trail import started

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("is_in_step", [False, True])
def test_a_task_must_be_sent_in_a_step(quorate_cluster, is_in_step):
    broker = quorate_cluster.url.replace("http:", "quorate:")
    with Celery(broker=broker, set_as_current=False) as app:

        @task("flow")
        def flow(context):
            def send():
                return app.send_task("mail").id

            context.step("mail", send).result() if is_in_step else send()
            context.step("ship", int).result()

        error = started(quorate_cluster, flow).task()["error"] or ""

    assert ("'mail' outside a step" in error, bool(error)) == (not is_in_step, not is_in_step)

"""The fixture beside an application: its resources, its middleware, its processes and FastAPI."""

import pytest

from quorate import BlockingClient, Client, TaskFailed, middleware
from tests.testing import shop

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _fresh_shop():
    shop.opened.clear()
    shop.seen.clear()


def test_a_served_handler_has_the_resources_and_middleware_of_its_module(quorate_cluster):
    quorate_cluster.serve(shop.welcome)

    assert shop.welcome.submit("ann").result(timeout=60) == "ann by the real mailer"
    assert shop.seen == [shop.welcome.name]


def test_resources_and_middleware_can_be_replaced(quorate_cluster):
    @middleware
    def other(_context):
        shop.seen.append("other")
        yield

    quorate_cluster.serve(shop.welcome, resources={shop.mailer: "a fake"}, middleware=[other])

    assert shop.welcome.submit("ann").result(timeout=60) == "ann by a fake"
    assert (shop.opened, shop.seen) == ([], ["other"])


def test_a_module_can_be_served(quorate_cluster):
    quorate_cluster.serve(shop)
    shop.hand_on.submit()

    quorate_cluster.run_until_idle()

    (welcomed,) = quorate_cluster.submitted(shop.welcome)
    assert welcomed.result == "ann by the real mailer"


def test_a_process_s_handler_can_run_on_a_thread(quorate_cluster):
    quorate_cluster.serve(shop.hand_on_from_process, processes=False)
    shop.hand_on_from_process.submit()

    quorate_cluster.run_until_idle()

    assert shop.seen == [shop.hand_on_from_process.name]


def test_a_task_has_its_origin_whichever_client_submits_it(quorate_cluster):
    quorate_cluster.serve(shop.with_own_client)
    handle = shop.with_own_client.submit(quorate_cluster.url)

    quorate_cluster.run_until_idle()

    assert [each["origin"] for each in quorate_cluster.submitted(shop.welcome)] == [handle.id]
    assert handle.task()["origin"] is None


def test_a_handler_s_process_submits_to_the_test_s_cluster(quorate_cluster, free_port):
    quorate_cluster.serve(shop.in_process)
    handle = shop.in_process.submit(f"127.0.0.1:{free_port}")

    with pytest.raises(TaskFailed, match="ValueError: after submitting"):
        quorate_cluster.run_until_idle()

    assert [each["origin"] for each in quorate_cluster.submitted(shop.welcome)] == [handle.id]


@pytest.fixture(scope="module")
def app():
    from fastapi import FastAPI  # noqa: PLC0415 - It is slow to import.

    app, client = FastAPI(), Client()

    @app.post("/async/{address}")
    async def sign_up(address: str):
        return (await shop.welcome.asubmit(address)).id

    @app.post("/plain/{address}")
    def sign_up_plainly(address: str):
        return shop.welcome.submit(address).id

    @app.get("/results/{task_id}")
    async def result(task_id: str):
        return await client.handle(task_id, shop.welcome).result(timeout=0)

    return app


def web_client(app):
    from fastapi.testclient import TestClient  # noqa: PLC0415

    return TestClient(app)


@pytest.mark.parametrize("view", ["async", "plain"])
def test_fastapi_with_a_loop_for_each_request(quorate_cluster, app, view):
    quorate_cluster.serve(shop.welcome)
    web = web_client(app)

    task_id = web.post(f"/{view}/ann").json()
    quorate_cluster.run_until_idle()

    assert web.get(f"/results/{task_id}").json() == "ann by the real mailer"
    assert BlockingClient().task(task_id)["status"] == "completed"


async def test_fastapi_with_its_own_loop_beside_that_of_an_async_test(quorate_cluster, app):
    quorate_cluster.serve(shop.welcome)

    with web_client(app) as web:
        web.post("/async/ann")
        await shop.welcome.asubmit("bob")
        web.post("/plain/cy")
        quorate_cluster.run_until_idle()

    tasks = quorate_cluster.submitted(shop.welcome)
    assert [(each.arguments["address"], each.status) for each in tasks] == [
        (name, "completed") for name in ("ann", "bob", "cy")
    ]

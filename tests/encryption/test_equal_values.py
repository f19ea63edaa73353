"""Equal secrets look different, unless an option of the caller makes the cluster compare them."""

import pytest
import sqlalchemy as sa

from quorate import Context, configure, task
from quorate.client.outbox.relays import stop_relays
from quorate.sqlalchemy import Outbox
from tests.encryption import bank
from tests.encryption.judge import MARKER

pytestmark = pytest.mark.slow


@pytest.fixture
def add(tmp_path, client):
    """Commits a submission to an outbox, calls *then*, and returns the data of the task."""
    engine, tables = sa.create_engine(f"sqlite:///{tmp_path}/bank.db"), sa.MetaData()
    outbox = Outbox(engine, tables, client=client)
    tables.create_all(engine)

    def add(submission, then=lambda: None):
        with engine.begin() as connection:
            task_id = outbox.add(connection, submission)
            then()
        outbox.deliver(task_id)
        return client.task(task_id)

    yield add
    stop_relays()
    engine.dispose()


@pytest.mark.parametrize("options", [{}, {"debounce": 600, "unique_key": "account"}])
def test_an_outbox_does_not_show_which_secrets_are_equal(add, options):
    one, other = (
        add(bank.mirror.using(tenant=each, **options).submission(MARKER)) for each in "ab"
    )

    assert one["data"] != other["data"]


def test_an_outbox_keeps_the_data_of_a_repeated_key_equal(add, client):
    first = add(bank.mirror.using(idempotency_key="form").submission(MARKER))

    assert client.submit(bank.mirror.using(idempotency_key="form"), MARKER).id == first["id"]


def test_an_outbox_is_delivered_without_the_key(add, use_keys):
    assert add(bank.mirror.submission(MARKER), then=use_keys)["status"] == "pending"


def test_a_key_that_a_child_cannot_have_does_not_show_equal_secrets(quorate_cluster):
    @task("twice")
    async def twice(context: Context) -> None:
        for name in "ab":
            await context.step(name, bank.mirror, MARKER)

    def add_key(submission):
        submission.options["idempotency_key"] = "request"

    handle = twice.submit()
    configure(before_submit=[add_key])
    try:
        quorate_cluster.serve(twice, bank.mirror)
        handle.result(timeout=60)
    finally:
        configure(before_submit=[])

    one, other = quorate_cluster.submitted(bank.mirror)
    assert one["data"] != other["data"]

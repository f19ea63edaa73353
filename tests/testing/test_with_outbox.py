"""The fixture's methods wait for the rows of an outbox."""

import pytest
import sqlalchemy as sa

from quorate import BlockingClient, task
from quorate.client.outbox.relays import stop_relays
from quorate.sqlalchemy import Outbox

pytestmark = pytest.mark.slow


@task
def confirm(number: int) -> None: ...


@pytest.fixture(params=["file", "memory"])
def add(request, tmp_path, quorate_cluster):  # noqa: ARG001 - The engine must end before the cluster.
    """Commits a submission to an outbox."""
    if request.param == "file":
        engine = sa.create_engine(f"sqlite:///{tmp_path}/shop.db")
    else:
        shared = {"check_same_thread": False}
        engine = sa.create_engine("sqlite://", poolclass=sa.StaticPool, connect_args=shared)
    metadata = sa.MetaData()
    outbox = Outbox(engine, metadata)
    metadata.create_all(engine)

    def add(submission):
        with engine.begin() as connection:
            return outbox.add(connection, submission)

    yield add
    stop_relays()
    engine.dispose()


def test_submitted_lists_a_task_that_was_just_committed(quorate_cluster, add):
    task_id = add(confirm.submission(7))

    assert [each.id for each in quorate_cluster.submitted(confirm)] == [task_id]


def test_run_until_idle_runs_the_task_that_a_handler_commits(quorate_cluster, add):
    @task("place")
    def place() -> None:
        add(confirm.submission(7))

    quorate_cluster.serve(place, confirm)
    origin = place.submit().id

    quorate_cluster.run_until_idle()

    (confirmed,) = quorate_cluster.submitted(confirm)
    assert (confirmed.status, confirmed["origin"]) == ("completed", origin)


def test_the_id_of_a_debounced_row_leads_to_the_task_of_its_tenant(quorate_cluster, add):
    @task("place")
    def place(number: int) -> str:
        return add(confirm.using(debounce=600, unique_key="order").submission(number))

    quorate_cluster.serve(place)
    placed = [place.using(tenant=each).submit(number) for number, each in enumerate("ab")]
    ids = [each.result(timeout=30) for each in placed]
    ids += [place.using(tenant="a").submit(2).result(timeout=30)]
    quorate_cluster.run_until_idle()

    with BlockingClient() as client:
        assert [client.task(each)["data"] for each in ids] == [2, 1, 2]

"""A workflow pauses however it was submitted, unless its code has stated its attempts."""

import pytest

from quorate import BlockingClient, task
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.testing import MemoryCluster

pytestmark = pytest.mark.slow

outages = []


def ship():
    if outages:
        raise ConnectionError


@task("order", backoff={"initial": 3600, "max": 3600})
async def order(context):
    await context.step("ship", ship)


@pytest.fixture(autouse=True)
def _no_outage():
    outages.clear()


@pytest.mark.parametrize(("attempts", "status"), [(None, "blocked"), (4, "failed")])
def test_a_copy_states_what_its_original_has_stated(quorate_cluster, attempts, status):
    quorate_cluster.serve(order)
    original = order.using(max_attempts=attempts).submit()
    original.result()
    outages.append("carrier")

    with BlockingClient() as client:
        client.copy_tasks(original.id)
    quorate_cluster.run_until_idle(raise_failures=False)

    assert [each.status for each in quorate_cluster.submitted(order)] == ["completed", status]


def test_a_token_for_one_queue_states_nothing(tmp_path, monkeypatch):
    admin, limited, path = new_token(), new_token(), tmp_path / "tokens.toml"
    tokens = [
        token_of("admin", digest_of(admin), ["admin"], ()),
        token_of("shop", digest_of(limited), ["submit"], ("default",)),
    ]
    path.write_text("\n\n".join(map(format_token, tokens)) + "\n")
    monkeypatch.setenv("QUORATE_TOKEN", admin)
    outages.append("carrier")

    with MemoryCluster(tokens_file=path) as cluster, BlockingClient(token=limited) as client:
        cluster.serve(order)
        client.submit(order)

        with pytest.raises(ConnectionError):
            cluster.run_until_idle()

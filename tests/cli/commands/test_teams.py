"""The commands of a team whose workflows have children in another team's queue."""

import pytest

from quorate import BlockingClient
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.testing.cluster import MemoryCluster

pytestmark = pytest.mark.slow

ADMIN, SHOP = new_token(), new_token()


@pytest.fixture
def admin(tmp_path, command_line):
    """A client for all queues. The command line has a token for `shop`."""
    entries = (
        token_of("admin", digest_of(ADMIN), ["admin"], []),
        token_of("shop", digest_of(SHOP), ["operate"], ["shop"]),
    )
    (tmp_path / "tokens.toml").write_text("\n\n".join(map(format_token, entries)))
    with (
        MemoryCluster(tokens_file=tmp_path / "tokens.toml") as cluster,
        BlockingClient(cluster.url, token=ADMIN) as client,
    ):
        command_line.environment |= {"QUORATE_URL": cluster.url, "QUORATE_TOKEN": SHOP}
        yield client


def workflow(admin, child_queue):
    """The lease of a running workflow in `shop`, and the id of its child."""
    admin.submit("order", queue="shop")
    worker = admin.call("register", {"queues": ["shop"], "types": ["order"], "steps": True})
    (leased,) = admin.call("lease", {"id": worker["worker_id"], "wait": 30})["tasks"]
    lease = {"id": leased["id"], "lease_token": leased["lease_token"]}
    step = {"name": "refund#1", "task": {"type": "refund", "data": 1, "queue": child_queue}}
    page = admin.call("add_steps", lease | {"steps": [step], "replay": 3})
    return lease, page["steps"][0]["task_id"]


def failed_workflow(admin, child_queue):
    lease, _ = workflow(admin, child_queue)
    admin.call("fail", lease | {"error": "declined", "retry": False})
    return admin.handle(lease["id"])


def test_a_deletion_that_skips_a_workflow_does_not_cancel_its_child(admin, command_line):
    lease, child = workflow(admin, "bank")
    admin.call("suspend", lease | {"until": [["refund#1"]], "replay": 3})

    done = command_line.run("delete", "--queue", "shop", "--yes")

    assert "1 task skipped: a running task or an unfinished workflow" in done.stderr
    assert admin.handle(child).status() == "pending"


def test_a_child_in_a_queue_that_the_token_lacks_is_said_to_stay(admin, command_line):
    failed_workflow(admin, "bank")

    done = command_line.run("delete", "--queue", "shop", "--yes")

    assert "1 task left: children in queues that the token lacks" in done.stderr
    assert [task["queue"] for task in admin.tasks()] == ["bank"]


def test_a_resume_leaves_out_what_the_token_cannot_reach_and_says_so(admin, command_line):
    hidden, own = (failed_workflow(admin, queue) for queue in ("bank", "shop"))

    dry = command_line.run("resume", "--queue", "shop", "--dry-run")
    done = command_line.run("resume", "--queue", "shop", "--yes")

    assert dry.stdout.startswith("1 task would be resumed; ")
    assert "1 cannot go on, and is left out" in dry.stdout
    assert "which is in a queue that the token may not use" in dry.stdout
    assert (done.returncode, "1 task skipped" in done.stderr) == (0, True)
    assert (hidden.status(), own.status()) == ("failed", "pending")


def test_all_can_be_combined_with_the_queue_that_it_asks_for(admin, command_line):
    own = failed_workflow(admin, "shop")

    refused = command_line.run("retry", "--all", "--yes")
    done = command_line.run("retry", "--all", "--queue", "shop", "--yes")

    assert "(--queue)" in refused.stderr
    assert (done.returncode, own.status()) == (0, "pending")

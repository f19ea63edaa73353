"""Actions on workflows with children: what they reach, and what the terminal says about that."""

import os
import pty
import subprocess
import sys

import pytest

from quorate import BlockingClient, Context, GiveUp, StepFailed
from quorate import task as handler
from quorate.client.errors import InvalidRequest
from quorate.gateway.resources import previews
from quorate.protocol.wire.ids import new_id
from tests.runs_by_hand import child, refunding_order, run_next

pytestmark = pytest.mark.slow

SPARED = "the compensation 'refund#1' goes on, unless you cancel by force"


@pytest.fixture
def client(quorate_cluster):
    with BlockingClient(quorate_cluster.url) as client:
        yield client


@pytest.fixture
def run(quorate_cluster, command_line):
    return lambda *arguments: command_line.run(*arguments, "--url", quorate_cluster.url)


@pytest.fixture
def order(client):
    return refunding_order(client, tenant="acme", meta={"customer": "42"})


def statuses(client):
    return {task["type"]: task["status"] for task in client.tasks()}


def test_a_deletion_by_meta_takes_the_children_and_counts_them(client, order):
    assert client.count_tasks("delete", meta={"customer": "42"}) == 0  # It has not ended.
    client.cancel(order, force=True)
    assert client.count_tasks("delete", meta={"customer": "42"}) == 4

    operation = client.operation(client.delete_tasks(meta={"customer": "42"}))

    assert operation["done"] + operation.get("unfinished", 0) == 4
    assert statuses(client) == {}


def test_the_summary_names_workflows_children_and_other_tasks(client, order):
    refunding_order(client)
    client.submit("mail")

    by_filter, by_id = client.preview("cancel", all=True), client.preview("cancel", order)

    assert by_filter["reach"]["summary"] == (
        f"2 workflows, their 4 children and 1 other task; 2 are compensating; {SPARED}"
    )
    assert (
        by_id["reach"]["summary"] == f"1 workflow and its 2 children; 1 is compensating; {SPARED}"
    )
    assert client.preview("cancel", type="mail") == {"matching": 1}


def test_a_count_that_takes_too_long_says_so(client, monkeypatch):
    monkeypatch.setattr(previews, "COUNT_SECONDS", 0)
    client.submit("album")
    album = run_next(client, "album", *[child(f"c#{n}", "resize") for n in range(1_000)])

    reach = client.preview("delete", album)["reach"]

    assert (reach["complete"], reach["summary"][-29:]) == (False, "not all children were counted")


@pytest.mark.parametrize("ids", [["nonsense"], [new_id()] * 101])
def test_a_preview_refuses_wrong_ids(client, ids):
    with pytest.raises(InvalidRequest, match="ids"):
        client.preview("delete", *ids)


def test_a_dry_run_and_a_deletion_count_the_children(run, client, order):
    dry, refused = run("cancel", order, "--dry-run"), run("delete", order)
    client.cancel(order, force=True)
    done = run("delete", order)

    assert (
        dry.stdout
        == f"1 workflow and its 2 children would be cancelled; 1 is compensating; {SPARED}\n"
    )
    assert (refused.returncode, "cancel it first" in refused.stderr) == (1, True)
    assert (done.returncode, done.stdout) == (0, f"{order}  removed\n")
    assert "deleted 1 workflow and its 3 children" in done.stderr
    assert statuses(client) == {}


@pytest.mark.long
def test_a_terminal_asks_before_an_id_reaches_children(quorate_cluster, client, order):
    screen, terminal = pty.openpty()
    os.write(screen, b"n\n")

    command = [sys.executable, "-m", "quorate", "cancel", order, "--url", quorate_cluster.url]
    subprocess.run(command, stdin=terminal, stderr=terminal, timeout=60, check=False)
    shown = os.read(screen, 4_096)
    os.close(screen)
    os.close(terminal)

    assert f"Cancel 1 workflow and its 2 children (1 is compensating; {SPARED})?" in shown.decode()
    assert not client.task(order)["cancel_requested"]


@pytest.mark.long
@pytest.mark.parametrize("is_child", [True, False])
def test_a_cancel_names_the_fallback_that_it_spares(quorate_cluster, run, client, is_child):
    def decline():
        raise GiveUp("declined")

    def put_off():
        raise OSError("no funds yet")

    @handler("renew", backoff={"initial": 3_600})
    async def renew(context: Context):
        try:
            await context.step("charge", decline)
        except StepFailed:
            await context.step("dunning", handler("dun")(put_off) if is_child else put_off)

    @handler("month")
    async def month(context: Context):
        await context.step("renew", renew)

    quorate_cluster.serve(month, renew)
    handle = month.submit()
    quorate_cluster.advance(1)

    said = run("cancel", handle.id).stderr

    assert f"dunning#1; `quorate cancel --force {handle.id}`" in said
    assert handle.cancel()["spared"] == ["dunning#1"]
    (warning,) = next(client.tasks(type="renew"))["warnings"]
    assert warning.startswith("the cancel spares the compensation 'dunning#1'")
    assert "spared" not in handle.cancel(force=True)
    assert set(statuses(client).values()) == {"cancelled"}

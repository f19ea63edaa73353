"""An administrator changes the members of a real cluster in the dashboard."""

import os
import shutil

import pytest
from playwright.sync_api import expect

from quorate import BlockingClient
from quorate.client.blocking import Portal
from quorate.node.local.cluster import LocalCluster, LocalSettings
from tests.browser.test_login import log_in
from tests.browser.visits import take_picture
from tests.ports import next_base
from tests.tokens import write_tokens


@pytest.fixture
def secret(tmp_path):
    (tmp_path / "secret").write_text("a secret that the three nodes share")
    return tmp_path / "secret"


@pytest.fixture
def guarded(tmp_path, monkeypatch, secret):
    monkeypatch.setenv("QUORATE_TOKEN", write_tokens(tmp_path / "tokens")["admin"])
    monkeypatch.setenv("QUORATE_TOKENS_FILE", str(tmp_path / "tokens"))
    if secret:
        monkeypatch.setenv("QUORATE_SECRET_FILE", str(secret))
    settings = LocalSettings(data=tmp_path, workers=0, http_port=next_base(), raft_port=next_base())
    portal, cluster = Portal("cluster"), LocalCluster(settings)
    try:
        portal.run(cluster.start())
        yield cluster, portal
    finally:
        portal.close(cluster.stop())


def page_of(cluster, visit):
    tab = visit(cluster.urls[0]).tab
    tab.goto(f"{cluster.urls[0]}/#/cluster")
    log_in(tab, os.environ["QUORATE_TOKEN"])
    return tab


@pytest.mark.parametrize("secret", [None])
def test_nodes_with_tokens_and_no_secret_name_what_they_lack(guarded, visit):
    tab = page_of(guarded[0], visit)

    expect(tab.get_by_role("region", name="node2")).to_contain_text("the same --secret-file")


def test_an_administrator_moves_the_leader_and_replaces_a_node(guarded, visit):
    cluster, portal = guarded
    follower = "node1" if portal.run(cluster.wait_ready()) == "node2" else "node2"
    tab = page_of(cluster, visit)

    def agree(notice):
        tab.locator("dialog [value=yes]").click()
        expect(tab.locator("#notices")).to_contain_text(notice)
        return portal.run(cluster.view(follower))

    tab.get_by_role("region", name=follower).get_by_role("button", name="Make leader").click()
    assert agree(f"{follower} leads now")["role"] == "leader"

    tab.get_by_role("button", name="Remove node3").click()
    assert len(agree("node3 is no longer a member")["members"]) == 2

    with BlockingClient(cluster.urls[0]) as client:
        missed = client.submit("noop").id
    portal.run(cluster.kill("node3"))
    shutil.rmtree(cluster.settings.data / "node3")
    portal.run(cluster.start_node("node3"))
    tab.get_by_role("button", name="Add a node").click()
    tab.get_by_label("Its id").fill("node3")
    tab.get_by_label("Its Raft address").fill(cluster.places["node3"].raft)
    assert len(agree("node3 is a member now")["members"]) == 3

    expect(tab.get_by_role("region", name="node3")).to_contain_text("follower")
    expect(tab.locator(".hears:not(.bad)")).to_have_count(6)
    take_picture(tab, "members")
    with BlockingClient(cluster.urls[2]) as client:
        assert client.task(missed)["status"] == "pending"

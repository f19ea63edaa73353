"""The dashboard of nodes that need a token."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import pytest
from playwright.sync_api import Browser, Page, expect

from quorate import BlockingClient
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.testing.cluster import MemoryCluster
from tests.browser.patience import PATIENCE_MS
from tests.browser.visits import HOSTILE, take_picture

expect.set_options(timeout=PATIENCE_MS)


class Guarded(NamedTuple):
    """A node, and a token for each role. The one that may operate is limited to a queue."""

    url: str
    tokens: dict[str, str]


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    tokens = {role: new_token() for role in ("read", "operate", "submit", "admin")}
    path = tmp_path_factory.mktemp("tokens") / "tokens.toml"
    path.write_text(
        "\n".join(
            format_token(
                token_of(role, digest_of(token), [role], ["mail"] if role == "operate" else [])
            )
            for role, token in tokens.items()
        )
    )
    with MemoryCluster(tokens_file=path) as cluster:
        yield Guarded(cluster.url, tokens)


@pytest.fixture
def tab(browser: Browser) -> Iterator[Page]:
    page = browser.new_page()
    page.set_default_timeout(PATIENCE_MS)
    yield page
    page.close()


def log_in(tab: Page, token: str) -> None:
    tab.get_by_label("Token").fill(token)
    tab.get_by_role("button", name="Log in").click()


def test_a_page_asks_for_a_token_and_shows_what_it_allows(guarded: Guarded, tab: Page) -> None:
    with BlockingClient(guarded.url, token=guarded.tokens["submit"]) as client:
        client.submit("a", 1, queue="mail")
    tab.goto(f"{guarded.url}/#/queues")

    log_in(tab, "wrong")
    expect(tab.get_by_text("This token is not valid")).to_be_visible()
    log_in(tab, guarded.tokens["read"])

    expect(tab.get_by_role("link", name="mail")).to_be_visible()
    expect(tab.get_by_role("button", name="Pause mail")).to_have_count(0)

    tab.get_by_role("button", name="Log out").click()
    log_in(tab, guarded.tokens["operate"])
    tab.get_by_role("button", name="Pause mail").click()
    tab.get_by_role("button", name="Pause", exact=True).click()
    expect(tab.get_by_role("button", name="Resume mail")).to_be_visible()
    tab.get_by_role("link", name="Overview").click()
    expect(tab.locator(".subtitle")).to_contain_text("1 paused queue")


def test_events_arrive_with_a_token(guarded: Guarded, tab: Page) -> None:
    tab.goto(f"{guarded.url}/#/tasks")
    log_in(tab, guarded.tokens["read"])
    expect(tab.get_by_role("heading", name="Tasks", exact=True)).to_be_visible()

    kinds = tab.evaluate(
        """async () => {
            const headers = { Authorization: `Bearer ${sessionStorage.getItem("token")}` };
            const answer = await fetch("events", { headers });
            return [answer.status, answer.headers.get("Content-Type")];
        }"""
    )

    assert kinds == [200, "text/event-stream; charset=utf-8"]
    with BlockingClient(guarded.url, token=guarded.tokens["submit"]) as client:
        client.submit("seen-at-once", 1)
    expect(tab.get_by_text("seen-at-once").first).to_be_visible()


def test_a_large_value_is_downloaded_with_the_token(guarded: Guarded, tab: Page) -> None:
    text = "x" * 1_100_000
    with BlockingClient(guarded.url, token=guarded.tokens["submit"]) as client:
        tab.goto(f"{guarded.url}/#/tasks/{client.submit('large', text).id}")
    log_in(tab, guarded.tokens["read"])

    with tab.expect_download() as download:
        tab.get_by_role("link", name="Download").click()

    assert download.value.path().read_text() == f'"{text}"'


def test_the_audit_trail_and_a_task_say_who_cancelled_it(guarded: Guarded, tab: Page) -> None:
    with BlockingClient(guarded.url, token=guarded.tokens["admin"]) as client:
        task_id = client.submit("a", 1, queue="audited").id
        client.cancel(task_id)
        client.retry(task_id)
        client.set_queue("audited", max_length=500, weight=2)
        client.delete_tasks(tenant=HOSTILE[:60], text="private")
        client.call("change_leader", {"to": client.cluster()["leader"]})
    tab.goto(f"{guarded.url}/#/tasks/{task_id}")
    log_in(tab, guarded.tokens["read"])

    expect(tab.get_by_role("row", name="cancelled")).to_contain_text("by admin")
    take_picture(tab, "audited-task")
    tab.goto(f"{guarded.url}/#/audit")
    expect(tab.get_by_role("row", name="delete_tasks")).to_contain_text("text: (not kept)")
    take_picture(tab, "audit")
    tab.get_by_role("link", name="cancel", exact=True).click()
    expect(tab.locator("tbody tr")).to_contain_text(["cancel"])
    expect(tab.locator("tbody tr")).to_have_count(1)
    tab.get_by_role("link", name="Hide routine actions").click()
    expect(tab.get_by_text("No record matches")).to_be_visible()

"""The dashboard leads to all of a long list."""

import pytest
from playwright.sync_api import expect

from quorate import Submission
from tests.cli.commands.test_listings import block, fail, lease


def test_queues_have_a_next_page(visit, quorate_cluster, client):
    client.submit_many(Submission("t", queue=f"q{number}") for number in range(1_000))
    client.submit("t", queue="the-last")
    tab = visit(quorate_cluster.url).open("queues")

    tab.get_by_text("Next page").click()

    expect(tab.get_by_role("link", name="the-last")).to_be_visible()


def test_a_worker_beyond_the_first_page_is_found(visit, quorate_cluster, client):
    for name in ("rare-first", *["usual"] * 1_000, "rare-last"):
        client.register(name=name)

    tab = visit(quorate_cluster.url).open("workers?text=rare")

    expect(tab.get_by_role("link", name="rare-")).to_have_count(2)


def test_the_less_busy_types_can_be_shown(visit, quorate_cluster, client):
    fail(client, 105)
    tab = visit(quorate_cluster.url).open("types")

    tab.get_by_role("link", name="Show more").click()

    expect(tab.locator("tbody .named")).to_have_count(105)


def fail_differently(client, count):
    for number, each in enumerate(lease(client, count)):
        client.fail(*each, "".join("abcdefghij"[int(digit)] for digit in str(number)))


@pytest.mark.parametrize(
    ("page", "fill", "status"),
    [("failures?all=true", fail_differently, "failed"), ("workflows", block, "blocked")],
)
def test_further_groups_lead_to_their_tasks(visit, quorate_cluster, client, page, fill, status):
    fill(client, 1_001)

    tab = visit(quorate_cluster.url).open(page)

    expect(tab.get_by_text(f"All {status} tasks")).to_have_attribute(
        "href", f"#/tasks?status={status}"
    )


def test_an_address_may_have_the_word_that_the_page_shows(visit, quorate_cluster, client):
    client.submit("t")

    tab = visit(quorate_cluster.url).open("tasks?status=waiting")

    expect(tab.locator("main [aria-label=Status] [aria-current]")).to_have_text("waiting 1")

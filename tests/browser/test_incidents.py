"""An incident in the dashboard: its groups, searches and actions, and pages that wait."""

import pytest
from playwright.sync_api import expect

from quorate.cluster.state_machine.read_only.searches import queries
from quorate.gateway.resources import searches
from tests.browser.test_dashboard import PAGES
from tests.browser.visits import take_picture
from tests.cli.commands.test_incidents import BANK, break_bank, work

EXACT = {"id": 2**64 - 1, "low": -(2**63), "one": 1.0, "zero": -0.0, "blob": b"\xff"}


def confirm(tab, label, outcome):
    tab.get_by_role("dialog").get_by_role("button", name=label).click()
    expect(tab.locator("#notices")).to_contain_text(outcome)


def search(tab, text):
    tab.get_by_role("searchbox", name="Search").fill(text)
    tab.keyboard.press("Enter")


def test_only_the_outage_is_resumed(visit, quorate_cluster, client):
    break_bank(client)
    tab = visit(quorate_cluster.url).open("failures")
    expect(tab.locator("tbody [data-row]")).to_have_text(
        [BANK + "…", "503", "402", "cannot deliver to …"]
    )
    take_picture(tab, "error-groups")
    tab.get_by_role("link", name="Last", exact=True).click()
    expect(tab.locator("tbody tr").first).to_contain_text("cannot deliver")

    tab.get_by_role("link", name="503", exact=True).click()
    expect(tab.get_by_role("table", name="Failures by tenant")).to_contain_text("shop503")
    tab.get_by_role("button", name="Resume all").click()
    expect(tab.get_by_role("dialog")).to_contain_text("error variant: 503")
    confirm(tab, "Resume 3 tasks", "3 tasks were resumed")

    assert {task["tenant"] for task in client.tasks(status="pending")} == {"shop503"}


@pytest.mark.parametrize("page", ["types/charge1", "tenants/shop402"])
def test_a_type_and_a_tenant_show_their_errors(visit, quorate_cluster, client, page):
    break_bank(client)

    tab = visit(quorate_cluster.url).open(page)

    expect(tab.get_by_role("table", name="Failures")).to_contain_text(BANK + "402")


def test_a_search_goes_on_by_itself_and_shows_what_it_has(
    visit, quorate_cluster, client, monkeypatch
):
    monkeypatch.setattr(searches, "PAGE_SECONDS", 0)
    monkeypatch.setattr(queries, "EXAMINED_MAX", 1)
    for order in (4711, 47110, 14711, 4711):
        client.submit("t", {"order_id": order})
    tab, held = visit(quorate_cluster.url).open("queues"), []
    tab.route("**/tasks?*cursor=*", lambda route: route.continue_() if held else held.append(route))

    with tab.expect_request("**/tasks?*cursor=*"):
        search(tab, '"order_id":4711')
    expect(tab.locator("#main")).to_contain_text("1 task found so far")
    held[0].continue_()

    expect(tab.get_by_text("Searching:")).to_have_count(0)
    expect(tab.locator("tbody code.detail")).to_have_text(['{"order_id":4711}'] * 2)


def test_each_page_says_that_it_waits_and_that_it_has_given_up(visit, quorate_cluster):
    tab = visit(quorate_cluster.url).open("nowhere")
    # A request gets no answer until the test ends its time. The node still looks alive.
    tab.evaluate("""() => {
        const real = window.fetch;
        window.timeouts = [];
        window.fetch = (url, options) =>
            options?.mode ? real(url, options) : new Promise((_, fail) => timeouts.push(fail));
    }""")

    for page in PAGES:
        tab.evaluate("page => { location.hash = `#/${page}`; }", page)
        expect(tab.locator("#main"), page).to_have_text("Loading…")
        tab.wait_for_function("""() => {
            for (const fail of timeouts.splice(0)) fail(new Error("timed out"));
            return !document.querySelector(".loading");
        }""")
        expect(tab.locator("#main"), page).to_contain_text("no answer from this node")


def test_numbers_stay_exact_in_the_search_the_list_the_page_and_the_form(
    visit, quorate_cluster, client
):
    client.submit("t", {"id": EXACT["id"] - 1}, queue="other")
    client.submit("t", EXACT)
    work(client)
    tab = visit(quorate_cluster.url).open("queues")

    search(tab, f"id={EXACT['id']}")
    expect(tab.locator("tbody code.detail")).to_contain_text(
        f'{EXACT["low"]},"one":1.0,"zero":-0.0'
    )
    tab.locator("[data-row]").click()
    expect(tab.locator(".block pre")).to_contain_text([str(EXACT["id"])] * 2)
    tab.get_by_role("button", name="Run again with other data").click()
    confirm(tab, "Submit", "was submitted")

    assert repr(work(client)) == repr([EXACT])


def test_a_long_value_is_cut_and_can_be_downloaded(visit, quorate_cluster, client):
    task = client.submit("t", list(range(150_000)))

    tab = visit(quorate_cluster.url).open(f"tasks/{task.id}")

    expect(tab.locator(".block")).to_contain_text("only the beginning. Download")


def test_retrying_tasks_run_now(visit, quorate_cluster, client):
    first, *_ = [client.submit("hook", number) for number in range(3)]
    work(client, "down", retry_after=43_200)
    opened = visit(quorate_cluster.url)

    opened.open(f"tasks/{first.id}").get_by_role("button", name="Run now").click()
    assert work(client) == [0]
    tab = opened.open("tasks?status=retrying")
    tab.get_by_role("group", name="All tasks that match").get_by_text("Run now").click()
    confirm(tab, "Run 2 tasks", "2 tasks were made due")

    assert sorted(work(client)) == [1, 2]


def test_the_page_finishes_the_copies_that_a_client_has_begun(visit, quorate_cluster, client):
    first, _ = client.submit("mail", 1), client.submit("mail", EXACT)
    work(client)
    client.copy_tasks(first.id)
    work(client)
    tab = visit(quorate_cluster.url).open("tasks?status=completed")

    tab.get_by_role("button", name="Copy").click()
    confirm(tab, "Copy 2 tasks", "1 task was copied. 1 already had a copy")

    assert repr(work(client)) == repr([EXACT])
    assert client.copy_tasks(type="mail") == (0, 2, 0)

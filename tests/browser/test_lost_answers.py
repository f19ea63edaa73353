"""Buttons whose request is executed, but whose answer does not reach the page."""

import re
import time
from uuid import UUID

import pytest
from playwright.sync_api import expect

from quorate.chaos.lab.tcp_proxy import Direction, Relay
from quorate.client.blocking import Portal
from tests.browser.teams import Teams
from tests.browser.visits import take_picture
from tests.waiting import until

COPY = ("tasks/<mail failed>", "Run again with other data")
RUN = ("schedules/mail", "Run")
SIGNAL = ("tasks/<mail blocked>", "Send mail")
ALL = ("failures?queue=billing.us", "Resume all")
SELECTED = ("tasks?queue=billing.us", "Resume")
LOSSES = {
    "no answer": lambda route: route.abort(),
    "a proxy's page": lambda route: route.fulfill(status=502, body="<h1>Bad Gateway</h1>"),
    "a proxy's JSON": lambda route: route.fulfill(status=504, json={"message": "timed out"}),
    "no confirmation": lambda route: route.fulfill(status=504, json={"code": "outcome_unknown"}),
}


@pytest.fixture
def teams(client):
    made = Teams(client)
    made.fill()
    return made


def asking(opened, teams, action):
    """Press the button, so that its dialog is open."""
    page, label = action
    tab = opened.open(teams.with_ids(page))
    if action == SELECTED:
        tab.locator("thead [type=checkbox]").check()
    tab.get_by_role("button", name=re.compile(f"^{label}")).first.click()
    expect(tab.get_by_role("dialog")).to_be_visible()
    return tab


def agree(tab):
    tab.locator("dialog [value=yes]").click()


def after_each_change(tab, then):
    """Let the node execute each change. *then* gets its route, and decides about the answer."""

    def intercept(route):
        if route.request.method == "GET":
            return route.fallback()
        return then(route, route.fetch())

    tab.route("**/*", intercept)


@pytest.mark.parametrize(
    ("action", "loss"), list(zip((COPY, ALL, SELECTED, COPY), LOSSES, strict=True))
)
def test_a_change_without_an_answer_may_have_happened(quorate_cluster, teams, visit, action, loss):
    tab = asking(visit(quorate_cluster.url), teams, action)
    after_each_change(tab, lambda route, _: LOSSES[loss](route))

    agree(tab)

    expect(tab.locator("#notices .bad")).to_be_visible()
    take_picture(tab, "lost-answer")
    notice = tab.locator("#notices .bad").inner_text()
    assert "may have happened" in notice
    assert not re.search("Nothing was changed|was not|0 tasks", notice)


def test_a_refused_change_has_changed_nothing(quorate_cluster, teams, visit):
    tab = asking(visit(quorate_cluster.url), teams, COPY)
    teams.client.call("begin_maintenance", {})

    agree(tab)

    expect(tab.locator("#notices .bad")).to_contain_text("Nothing was changed")


@pytest.mark.parametrize(
    ("action", "made"),
    [
        pytest.param(COPY, "id", marks=pytest.mark.slow),
        (RUN, "id"),
        (SIGNAL, "step"),
        (ALL, "operation"),
    ],
)
def test_a_request_that_arrives_twice_has_one_effect(quorate_cluster, teams, visit, action, made):
    tab, answers = asking(visit(quorate_cluster.url), teams, action), []

    def repeat(route, first):
        second = route.fetch()
        answers.extend(each.json()[made] for each in (first, second))
        route.fulfill(response=second)

    after_each_change(tab, repeat)

    agree(tab)

    expect(tab.locator("#notices p").first).to_be_visible()
    assert answers[0] == answers[1]


def test_a_connection_that_breaks_before_the_answer_submits_one_task(quorate_cluster, teams, visit):
    """Chromium then sends the request again by itself, if it had used the connection before."""
    portal, before = Portal("relay"), teams.states().keys()
    relay = portal.run(Relay.start(quorate_cluster.url.removeprefix("http://")))

    async def hold():
        relay.drop(Direction.FROM_TARGET)

    async def cut():
        relay.reset()
        await relay.heal()

    try:
        tab = asking(visit(f"http://{relay.address}"), teams, COPY)
        portal.run(hold())
        agree(tab)
        until(lambda: teams.states().keys() - before)
        portal.run(cut())
        expect(tab.locator("#notices p")).to_be_visible()
    finally:
        portal.close(relay.stop())

    assert len(teams.states().keys() - before) == 1


def test_the_id_of_a_copy_has_its_time_as_that_of_a_client_does(quorate_cluster, teams, visit):
    """A webhook takes its timestamp from there."""
    before, tab = teams.states().keys(), asking(visit(quorate_cluster.url), teams, COPY)

    agree(tab)

    (made,) = map(UUID, until(lambda: teams.states().keys() - before))
    assert made.version == 7
    assert (made.int >> 80) / 1000 == pytest.approx(time.time(), abs=600)

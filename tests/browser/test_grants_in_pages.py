"""The dashboard for people with one and with two grants.

They find the pages by following links, and the buttons on those pages, so new ones are covered.
"""

import re
from fnmatch import fnmatch
from pathlib import Path
from urllib.parse import parse_qsl

import pytest
from playwright.sync_api import expect

from quorate import BlockingClient
from quorate.gateway.access.tokens import digest_of, format_token, new_token, token_of
from quorate.testing.cluster import MemoryCluster
from tests.browser.teams import Teams, secrets_in
from tests.browser.test_login import log_in
from tests.browser.visits import take_picture
from tests.waiting import until

GRANTS = {
    "billing": (["operate", "submit"], ["billing.*"]),
    "monitor": (["monitor"], []),
    "reader": (["read"], []),
    "operator": (["operate"], []),
    "admin": (["admin"], []),
}
OF_MANUAL = "billing-monitor"  # The first example of `docs/operating/single-sign-on.md`.
PEOPLE = [*GRANTS, OF_MANUAL]
NEEDS_A_NODE = "Add a node"  # `test_members.py` presses it.
SCRIPT = Path(__file__).with_name("person.js")


@pytest.fixture(scope="module")
def teams(tmp_path_factory):
    grants = {name: [GRANTS[each] for each in name.split("-")] for name in PEOPLE}
    grants["root"] = [(["admin"], [])]
    tokens, path = {name: new_token() for name in grants}, tmp_path_factory.mktemp("t") / "tokens"
    entries = [
        token_of(name, digest_of(tokens[name]), *first, grants=others)
        for name, (first, *others) in grants.items()
    ]
    path.write_text("\n".join(map(format_token, entries)))
    with (
        MemoryCluster(tokens_file=path) as cluster,
        BlockingClient(cluster.url, token=tokens["root"]) as client,
    ):
        made = Teams(client)
        made.url, made.tokens, made.offers = cluster.url, tokens, {}
        yield made


class Person:
    def __init__(self, teams, visit, name):
        self.teams, self.name, self.tab, self.errors = teams, name, visit(teams.url).tab, []
        self.tab.on("pageerror", lambda error: self.errors.append(error.message))
        self.tab.add_init_script(path=SCRIPT)
        teams.fill()
        self.tab.goto(f"{teams.url}/#/queues")
        log_in(self.tab, teams.tokens[name])
        expect(self.tab.locator(".person")).to_contain_text(name)

    def open(self, address):
        """Open a page, and return its buttons, its fields, and the queues whose content it has."""
        self.teams.keep_workers()
        page = self.tab.evaluate("(to) => person.open(to)", self.teams.with_ids(address))
        text = page.pop("text")
        assert "The node says" not in text, (address, text)
        assert all(map(self.may_read, secrets_in(text))), (address, text)
        assert self.errors == [], address
        found = {kind: list(map(self.teams.named, page[kind])) for kind in page}
        self._links, self._buttons = found.pop("link"), found["button"]
        found["content"] = secrets_in(text)
        return {(kind, each) for kind in found for each in found[kind]}

    def open_with(self, address, label):
        """Open a page that had this button before the cluster was filled again."""
        if address.startswith("#/workflows"):  # The node reuses its last count for a while.
            until(lambda: ("button", label) in self.open(address))
        else:
            self.open(address)

    def may_read(self, queue):
        grants = [GRANTS[each] for each in self.name.split("-")]
        return any(fnmatch(queue, (at or "*")[0]) for roles, at in grants if roles != ["monitor"])

    def walk(self):
        """What each page offers, by its address."""
        offers, addresses, kinds = {}, ["#/"], {"#/"}
        for address in addresses:
            offers[address] = self.open(address)
            for link in self._links:
                is_stale = re.search("[0-9a-f-]{36}", link)  # The log names tasks of earlier tests.
                if not is_stale and not (parts := parts_of(link)) <= kinds:
                    kinds |= parts
                    addresses.append(link)
        self.teams.offers[self.name] = offers
        return offers

    def press(self, label):
        """Press a button, and agree to all. Returns the last question, if there was one."""
        tab, before = self.tab, self.teams.states()
        question = tab.evaluate("(at) => person.press(at)", self._buttons.index(label))
        assert tab.locator("#notices .bad").all_inner_texts() == [], (tab.url, label)
        if counted := re.fullmatch(r"\w+ (\d+) (task|schedule)s?( in \S+)?\?", question):
            told = re.compile(rf"(?<!\d){counted[1]} {counted[2]}")
            expect(tab.locator("#notices"), f"{tab.url}: {question}").to_contain_text(told)
            assert len(before.items() - self.teams.states().items()) >= int(counted[1]), question
        return question


def parts_of(address):
    """A link is followed if its page, or one of its filters for that page, is new."""
    path, _, query = address.partition("?")
    page = re.sub(r"/\d+|(?<=child) .", "", path)
    filters = [each if each[0] in ("queue", "status") else each[0] for each in parse_qsl(query)]
    return {page, *((path.split("/")[1], each) for each in filters)}


def unnamed(offers):
    """The role `monitor` gets the same step under a number instead of its name."""
    return {(kind, re.sub(r"\bpay", "function 1", label)) for kind, label in offers}


def test_the_person_of_the_manual_mends_billing_and_watches_the_rest(teams, visit):
    ann = Person(teams, visit, OF_MANUAL)

    assert ("button", "Resume") not in ann.open("#/tasks/<mail failed>")
    assert ("content", "billing.eu") in ann.open("#/tasks?text=secret")
    ann.open("#/tasks")
    take_picture(ann.tab, "two-grants-tasks")
    ann.open("#/failures")
    take_picture(ann.tab, "two-grants-failures")
    assert ann.press("Resume all") == "Resume 4 tasks in billing.eu?"  # With two failed children.


@pytest.mark.parametrize("name", ["reader", "operator", "admin", OF_MANUAL])
def test_each_page_opens_and_each_button_does_what_it_says(teams, visit, name):
    person, pressed = Person(teams, visit, name), set()

    for address, offers in person.walk().items():
        for label in sorted(each for kind, each in offers if kind == "button"):
            place = re.sub(r"<.*>|\?.*", "", address) + label, "mail" in address
            # A queue with the same rights as `billing.eu` would show nothing new.
            twins = "billing.us|mail" if name in ("operator", "admin") else "billing.us"
            is_twin = re.search(twins, address + label)
            if place not in pressed and not is_twin and label != NEEDS_A_NODE:
                pressed.add(place)
                person.open_with(address, label)
                if person.press(label) or person.tab.locator("#notices p").count():
                    teams.fill()

    assert len(teams.offers[name]) > 30
    assert (len(pressed) > 25) == (name != "reader")


def test_a_further_grant_takes_nothing_away(teams, visit):
    person = Person(teams, visit, OF_MANUAL)
    both = teams.offers.get(OF_MANUAL, {})

    for part in OF_MANUAL.split("-"):
        for address, offers in Person(teams, visit, part).walk().items():
            if address == "#/log":  # Heartbeats have pushed the tasks off its first page.
                teams.fill()
                both.pop(address, None)  # That may have happened in the earlier walk too.
            lost = unnamed(offers) - unnamed(both.get(address) or person.open(address))
            assert lost == set(), (part, address)
